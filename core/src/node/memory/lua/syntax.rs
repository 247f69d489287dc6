//! The syntax tree of a Lua script.
//!
//! The parser resolves variables to stack slots and library calls to enum variants, so the interpreter never looks up a
//! name.

use std::cmp::Ordering;

/// A parsed script.
#[derive(Debug)]
pub(super) struct Program {
    pub(super) body: Block,
    /// The number of variables declared outside functions.
    pub(super) slots: usize,
    pub(super) functions: Vec<Function>,
}

#[derive(Debug)]
pub(super) struct Function {
    pub(super) parameters: usize,
    pub(super) is_variadic: bool,
    /// The number of local variables. Parameters occupy the first slots.
    pub(super) slots: usize,
    pub(super) body: Block,
}

pub(super) type Block = Vec<Statement>;

/// The location of a variable: in the script's top-level frame, or in the frame of the running function.
#[derive(Debug, Clone, Copy)]
pub(super) enum Slot {
    Script(usize),
    Local(usize),
}

#[derive(Debug)]
pub(super) enum Statement {
    /// The assignment of one value to one variable, which is the most frequent case.
    Set(Slot, Expr),
    Assign(Vec<Target>, Vec<Expr>),
    Call(Expr),
    If(Vec<(Expr, Block)>, Block),
    While(Expr, Block),
    /// `for variable = start, end, step`.
    NumericFor(Slot, Box<[Expr; 3]>, Block),
    /// A loop over `ipairs` or `string.gmatch`: the index variable, the value variable, the list and the body.
    GenericFor(Option<Slot>, Slot, Expr, Block),
    Return(Vec<Expr>),
    Break,
}

/// The left side of an assignment.
#[derive(Debug)]
pub(super) enum Target {
    Slot(Slot),
    Index(Expr, Expr),
}

type Operands = Box<(Expr, Expr)>;

#[derive(Debug)]
pub(super) enum Expr {
    Nil,
    Bool(bool),
    Number(f64),
    Text(&'static [u8]),
    Slot(Slot),
    /// The whole table `KEYS` (0) or `ARGV` (1).
    ArgList(usize),
    /// An element of `KEYS` or `ARGV` at a constant index. This is the usual access, and needs no table.
    ArgConst(usize, usize),
    /// An element of `KEYS` or `ARGV` at a computed index.
    ArgAt(usize, Box<Expr>),
    Function(usize),
    /// `...`
    Varargs,
    /// A call or `...` in parentheses, which yields only its first value.
    First(Box<Expr>),
    Index(Operands),
    Call(Callee, Vec<Expr>),
    Table(Vec<Expr>, Vec<(Expr, Expr)>),
    And(Operands),
    Or(Operands),
    Not(Box<Expr>),
    Length(Box<Expr>),
    Arithmetic(fn(f64, f64) -> f64, Operands),
    Compare(fn(Ordering) -> bool, Operands),
    /// `==` if the flag is true, and `~=` otherwise.
    Equal(bool, Operands),
    Concat(Operands),
}

#[derive(Debug)]
pub(super) enum Callee {
    Library(Library),
    Script(usize),
    Value(Box<Expr>),
}

macro_rules! library {
    ($($function:ident = $name:literal,)*) => {
        /// The built-in functions that a script can call.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(super) enum Library { $($function,)* }

        impl Library {
            pub(super) fn named(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Library::$function),)*
                    _ => None,
                }
            }
        }
    };
}

library! {
    RedisCall = "redis.call",
    RedisPcall = "redis.pcall",
    Pcall = "pcall",
    Ipairs = "ipairs",
    Select = "select",
    ToNumber = "tonumber",
    Type = "type",
    Unpack = "unpack",
    Abs = "math.abs",
    Ceil = "math.ceil",
    Floor = "math.floor",
    Max = "math.max",
    Min = "math.min",
    Find = "string.find",
    Format = "string.format",
    Gmatch = "string.gmatch",
    Gsub = "string.gsub",
    Lower = "string.lower",
    Match = "string.match",
    Sub = "string.sub",
}
