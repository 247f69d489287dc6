//! A script as a tree, its variables found already.

use std::cmp::Ordering;

/// A script that was read.
#[derive(Debug)]
pub(super) struct Program {
    pub(super) body: Block,
    /// How many variables the script itself has.
    pub(super) slots: usize,
    pub(super) functions: Vec<Function>,
}

#[derive(Debug)]
pub(super) struct Function {
    pub(super) parameters: usize,
    pub(super) is_variadic: bool,
    /// How many variables it has, its parameters first.
    pub(super) slots: usize,
    pub(super) body: Block,
}

pub(super) type Block = Vec<Statement>;

/// Where a variable stands: in the script, or in the function that runs.
#[derive(Debug, Clone, Copy)]
pub(super) enum Slot {
    Script(usize),
    Local(usize),
}

#[derive(Debug)]
pub(super) enum Statement {
    /// The most frequent assignment: one value to one variable.
    Set(Slot, Expr),
    Assign(Vec<Target>, Vec<Expr>),
    Call(Expr),
    If(Vec<(Expr, Block)>, Block),
    While(Expr, Block),
    NumericFor(Slot, Box<[Expr; 3]>, Block),
    /// Goes through a list: where the place goes, where the item goes, and the list.
    GenericFor(Option<Slot>, Slot, Expr, Block),
    Return(Vec<Expr>),
    Break,
}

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
    /// `KEYS` (0) or `ARGV` (1). Nearly always one word is read, by a number that stands there.
    ArgList(usize),
    ArgConst(usize, usize),
    ArgAt(usize, Box<Expr>),
    Function(usize),
    /// `...`
    Varargs,
    /// In parentheses a call gives one value.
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
        /// What a script may call and does not bring along.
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
    Call = "redis.call",
    ProtectedCall = "redis.pcall",
    Protected = "pcall",
    Each = "ipairs",
    Select = "select",
    ToNumber = "tonumber",
    Type = "type",
    Unpack = "unpack",
    Absolute = "math.abs",
    Ceiling = "math.ceil",
    Floor = "math.floor",
    Largest = "math.max",
    Smallest = "math.min",
    Find = "string.find",
    Format = "string.format",
    Matches = "string.gmatch",
    Replace = "string.gsub",
    Lower = "string.lower",
    Match = "string.match",
    Part = "string.sub",
}
