//! A recursive-descent parser for the subset of Lua 5.1 that Quorlock's scripts use.
//!
//! Unsupported syntax is an error, so a script cannot silently behave differently than on a real server. This includes
//! nested functions, global variables, string escapes and block comments.
//!
//! In the syntax tree, variables are resolved to stack slots and library calls to enum variants, so the interpreter
//! never looks up a name.

use std::cmp::Ordering;

type ParseResult<T> = Result<T, String>;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Token {
    Name(&'static str),
    /// A keyword, an operator or punctuation.
    Symbol(&'static str),
    Number(f64),
    Text(&'static str),
    End,
}

const KEYWORDS: &str = "and break do else elseif end false for function if in local nil not or repeat return then true \
                     until while";

/// Operators and punctuation. Longer ones come first, because the lexer takes the first match.
const OPERATORS: &str = "... .. == ~= <= >= + - * / % # < > = ( ) { } [ ] ; , .";

fn tokens(mut text: &'static str) -> ParseResult<Vec<Token>> {
    let mut tokens = Vec::new();
    loop {
        text = text.trim_start();
        if let Some(comment) = text.strip_prefix("--") {
            if comment.starts_with("[[") {
                return Err("block comments are not supported".to_owned());
            }
            text = comment.split_once('\n').map_or("", |(_, rest)| rest);
            continue;
        }
        let Some(first) = text.chars().next() else {
            return Ok(tokens);
        };
        let is_part =
            |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '.' && first.is_ascii_digit();
        let (word, _) = text.split_at(text.find(|c| !is_part(c)).unwrap_or(text.len()));
        let (token, length) = if first.is_ascii_digit() {
            let number = word.parse().map_err(|_| format!("invalid number {word}"))?;
            (Token::Number(number), word.len())
        } else if !word.is_empty() {
            let is_keyword = KEYWORDS.split(' ').any(|keyword| keyword == word);
            let token = if is_keyword {
                Token::Symbol
            } else {
                Token::Name
            };
            (token(word), word.len())
        } else if let '\'' | '"' = first {
            let (inner, _) = text[1..].split_once(first).ok_or("unterminated string")?;
            if inner.contains(['\\', '\n']) {
                return Err(format!(
                    "escapes and line breaks are not supported in the string {inner:?}"
                ));
            }
            (Token::Text(inner), inner.len() + 2)
        } else {
            let op = OPERATORS.split(' ').find(|op| text.starts_with(op));
            let op = op.ok_or_else(|| format!("unexpected character {first:?}"))?;
            (Token::Symbol(op), op.len())
        };
        tokens.push(token);
        text = &text[length..];
    }
}

/// What an identifier refers to.
#[derive(Debug, Clone, Copy)]
enum Name {
    ArgList(usize),
    Variable(Slot),
    /// A `local function`. It cannot be reassigned, so calls are resolved at parse time.
    Function(usize),
}

struct Parser {
    tokens: Vec<Token>,
    at: usize,
    /// The identifiers in scope, innermost last.
    names: Vec<(&'static str, Name)>,
    functions: Vec<Function>,
    /// The number of top-level variables.
    script_slots: usize,
    /// The number of variables of the function being parsed, or `None` at the top level.
    local_slots: Option<usize>,
}

/// Parses a script. The error describes the problem and the tokens around it.
pub(super) fn parse(text: &'static str) -> ParseResult<Program> {
    let mut parser = Parser {
        tokens: tokens(text)?,
        at: 0,
        names: vec![("KEYS", Name::ArgList(0)), ("ARGV", Name::ArgList(1))],
        functions: Vec::new(),
        script_slots: 0,
        local_slots: None,
    };
    match parser.block() {
        Ok(body) if parser.peek() == Token::End => Ok(Program {
            body,
            slots: parser.script_slots,
            functions: parser.functions,
        }),
        other => {
            let why = other
                .err()
                .unwrap_or("expected the end of the script".to_owned());
            let near = parser
                .tokens
                .iter()
                .skip(parser.at.saturating_sub(4))
                .take(8);
            Err(format!("{why}, near {:?}", near.collect::<Vec<_>>()))
        }
    }
}

impl Parser {
    fn peek(&self) -> Token {
        self.tokens.get(self.at).copied().unwrap_or(Token::End)
    }

    /// Consumes the next token if it is `symbol`. Returns whether it did.
    fn eat(&mut self, symbol: &str) -> bool {
        let is_next = matches!(self.peek(), Token::Symbol(next) if next == symbol);
        self.at += usize::from(is_next);
        is_next
    }

    fn expect(&mut self, symbol: &str) -> ParseResult<()> {
        match self.eat(symbol) {
            true => Ok(()),
            false => Err(format!("expected {symbol:?}")),
        }
    }

    fn name(&mut self) -> ParseResult<&'static str> {
        let Token::Name(name) = self.peek() else {
            return Err("expected an identifier".to_owned());
        };
        self.at += 1;
        Ok(name)
    }

    /// Parses a comma-separated list with at least one element.
    fn list<T>(&mut self, mut one: impl FnMut(&mut Self) -> ParseResult<T>) -> ParseResult<Vec<T>> {
        let mut list = vec![one(self)?];
        while self.eat(",") {
            list.push(one(self)?);
        }
        Ok(list)
    }

    /// Declares a variable. Slots are never reused, so a function always sees the variables in scope at its definition.
    fn declare(&mut self, name: &'static str) -> Slot {
        let (slots, slot): (_, fn(usize) -> Slot) = match &mut self.local_slots {
            Some(locals) => (locals, Slot::Local),
            None => (&mut self.script_slots, Slot::Script),
        };
        let slot = slot(*slots);
        *slots += 1;
        self.names.push((name, Name::Variable(slot)));
        slot
    }

    fn is_at_end(&self) -> bool {
        matches!(
            self.peek(),
            Token::End | Token::Symbol("end" | "else" | "elseif")
        )
    }

    /// Parses statements up to the keyword that ends the block, and does not consume that keyword.
    fn block(&mut self) -> ParseResult<Block> {
        let (scope_start, mut block) = (self.names.len(), Vec::new());
        while !self.is_at_end() {
            block.extend(self.statement()?);
            self.eat(";");
        }
        self.names.truncate(scope_start);
        Ok(block)
    }

    fn body(&mut self, begin: &str) -> ParseResult<Block> {
        self.expect(begin)?;
        let body = self.block()?;
        self.expect("end")?;
        Ok(body)
    }

    /// Parses a statement. Returns `None` for a function declaration, which needs no execution.
    fn statement(&mut self) -> ParseResult<Option<Statement>> {
        let scope_start = self.names.len();
        Ok(Some(if self.eat("local") {
            if self.eat("function") {
                // Declare the name first, so that the function can call itself.
                let name = (self.name()?, Name::Function(self.functions.len()));
                self.names.push(name);
                self.function()?;
                return Ok(None);
            }
            let names = self.list(Self::name)?;
            // The new variables are not in scope in their initializers.
            let values = match self.eat("=") {
                true => self.list(Self::expr)?,
                false => vec![Expr::Nil],
            };
            let targets = names
                .into_iter()
                .map(|name| Target::Slot(self.declare(name)));
            assignment(targets.collect(), values)
        } else if self.eat("if") {
            let (mut cases, mut otherwise) = (Vec::new(), Vec::new());
            loop {
                let condition = self.expr()?;
                self.expect("then")?;
                cases.push((condition, self.block()?));
                if !self.eat("elseif") {
                    break;
                }
            }
            if self.eat("else") {
                otherwise = self.block()?;
            }
            self.expect("end")?;
            Statement::If(cases, otherwise)
        } else if self.eat("while") {
            Statement::While(self.expr()?, self.body("do")?)
        } else if self.eat("for") {
            let names = self.list(Self::name)?;
            let for_loop = match self.eat("=") {
                true => self.numeric_for(&names)?,
                false => self.generic_for(&names)?,
            };
            self.names.truncate(scope_start);
            for_loop
        } else if self.eat("return") {
            let is_bare = self.is_at_end();
            let values = if is_bare {
                Vec::new()
            } else {
                self.list(Self::expr)?
            };
            if !self.is_at_end() {
                return Err("return must be the last statement of a block".to_owned());
            }
            Statement::Return(values)
        } else if self.eat("break") {
            Statement::Break
        } else {
            let mut targets = self.list(Self::suffixed)?;
            if let [Expr::Call(..)] = targets[..] {
                return Ok(Some(Statement::Call(targets.remove(0))));
            }
            self.expect("=")?;
            let targets = targets.into_iter().map(|target| match target {
                Expr::Slot(slot) => Ok(Target::Slot(slot)),
                Expr::Index(item) => Ok(Target::Index(item.0, item.1)),
                _ => Err("invalid assignment target".to_owned()),
            });
            assignment(targets.collect::<ParseResult<_>>()?, self.list(Self::expr)?)
        }))
    }

    fn numeric_for(&mut self, names: &[&'static str]) -> ParseResult<Statement> {
        let (range, slot) = (self.list(Self::expr)?, self.declare(names[0]));
        let mut range = range.into_iter().chain([Expr::Number(1.0)]);
        match (names, [(); 3].map(|()| range.next())) {
            ([_], [Some(from), Some(to), Some(step)]) => {
                let range = Box::new([from, to, step]);
                Ok(Statement::NumericFor(slot, range, self.body("do")?))
            }
            _ => Err("a numeric for needs one variable, a start and an end".to_owned()),
        }
    }

    fn generic_for(&mut self, names: &[&'static str]) -> ParseResult<Statement> {
        self.expect("in")?;
        let (index, item, list) = match (self.expr()?, names) {
            (Expr::Call(Callee::Library(Library::Ipairs), mut list), [index, item]) => {
                let index = self.declare(index);
                (
                    Some(index),
                    item,
                    list.pop().ok_or("ipairs needs an argument")?,
                )
            }
            (list @ Expr::Call(Callee::Library(Library::Gmatch), _), [item]) => (None, item, list),
            _ => return Err("a generic for supports only ipairs and string.gmatch".to_owned()),
        };
        let item = self.declare(item);
        Ok(Statement::GenericFor(index, item, list, self.body("do")?))
    }

    fn function(&mut self) -> ParseResult<usize> {
        // A nested function would need closures.
        if self.local_slots.replace(0).is_some() {
            return Err("nested functions are not supported".to_owned());
        }
        let (scope_start, mut parameters, mut is_variadic) = (self.names.len(), 0, false);
        self.expect("(")?;
        while !self.eat(")") {
            is_variadic = self.eat("...");
            if !is_variadic {
                let name = self.name()?;
                self.declare(name);
                parameters += 1;
            }
            self.eat(",");
        }
        let body = self.block()?;
        self.expect("end")?;
        self.names.truncate(scope_start);
        self.functions.push(Function {
            parameters,
            is_variadic,
            slots: self.local_slots.take().unwrap_or_default(),
            body,
        });
        Ok(self.functions.len() - 1)
    }

    fn expr(&mut self) -> ParseResult<Expr> {
        self.operation(0)
    }

    /// Parses an expression whose operators have a precedence above `min_precedence`.
    fn operation(&mut self, min_precedence: u8) -> ParseResult<Expr> {
        const UNARY: u8 = 7;
        let mut left = if self.eat("not") {
            Expr::Not(Box::new(self.operation(UNARY)?))
        } else if self.eat("#") {
            Expr::Length(Box::new(self.operation(UNARY)?))
        } else if self.eat("-") {
            match self.operation(UNARY)? {
                Expr::Number(number) => Expr::Number(-number),
                other => minus(Box::new((Expr::Number(0.0), other))),
            }
        } else {
            self.operand()?
        };
        while let Token::Symbol(op) = self.peek() {
            let Some((precedence, make)) =
                operator(op).filter(|(precedence, _)| *precedence > min_precedence)
            else {
                break;
            };
            self.at += 1;
            // Lua's `..` is right-associative. Treating it as left-associative produces the same string.
            left = make(Box::new((left, self.operation(precedence)?)));
        }
        Ok(left)
    }

    fn operand(&mut self) -> ParseResult<Expr> {
        let expr = match self.peek() {
            Token::Number(number) => Expr::Number(number),
            Token::Text(text) => Expr::Text(text.as_bytes()),
            Token::Symbol("nil") => Expr::Nil,
            Token::Symbol(word @ ("true" | "false")) => Expr::Bool(word == "true"),
            Token::Symbol("...") => Expr::Varargs,
            _ if self.eat("function") => return self.function().map(Expr::Function),
            _ if self.eat("{") => return self.table(),
            _ => return self.suffixed(),
        };
        self.at += 1;
        Ok(expr)
    }

    fn table(&mut self) -> ParseResult<Expr> {
        let (mut items, mut fields) = (Vec::new(), Vec::new());
        while !self.eat("}") {
            let next = self.tokens.get(self.at + 1);
            if let (Token::Name(name), Some(Token::Symbol("="))) = (self.peek(), next) {
                self.at += 2;
                fields.push((Expr::Text(name.as_bytes()), self.expr()?));
            } else {
                items.push(self.expr()?);
            }
            if self.peek() != Token::Symbol("}") {
                self.expect(",")?;
            }
        }
        Ok(Expr::Table(items, fields))
    }

    /// Parses an identifier or a parenthesized expression, followed by any indexing and calls.
    fn suffixed(&mut self) -> ParseResult<Expr> {
        let mut expr = if self.eat("(") {
            let inner = self.expr()?;
            self.expect(")")?;
            match inner {
                Expr::Call(..) | Expr::Varargs => Expr::First(Box::new(inner)),
                inner => inner,
            }
        } else {
            let name = self.name()?;
            let known = self.names.iter().rev().find(|(known, _)| *known == name);
            match known {
                Some((_, Name::ArgList(list))) => Expr::ArgList(*list),
                Some((_, Name::Variable(slot))) => Expr::Slot(*slot),
                Some((_, Name::Function(function))) => Expr::Function(*function),
                None => self.library(name)?,
            }
        };
        loop {
            if self.eat(".") {
                let name = Expr::Text(self.name()?.as_bytes());
                expr = Expr::Index(Box::new((expr, name)));
            } else if self.eat("[") {
                expr = match (expr, self.expr()?) {
                    (Expr::ArgList(list), Expr::Number(at)) => Expr::ArgConst(list, at as usize),
                    (Expr::ArgList(list), at) => Expr::ArgAt(list, Box::new(at)),
                    operands => Expr::Index(Box::new(operands)),
                };
                self.expect("]")?;
            } else if self.eat("(") {
                let callee = match expr {
                    Expr::Function(function) => Callee::Script(function),
                    expr => Callee::Value(Box::new(expr)),
                };
                expr = Expr::Call(callee, self.arguments()?);
            } else {
                return Ok(expr);
            }
        }
    }

    /// Parses a call of a built-in function. There are no global variables, so every undeclared name must be a
    /// built-in.
    fn library(&mut self, name: &str) -> ParseResult<Expr> {
        let full = match self.eat(".") {
            true => format!("{name}.{}", self.name()?),
            false => name.to_owned(),
        };
        let function =
            Library::named(&full).ok_or_else(|| format!("unknown variable or function {full}"))?;
        self.expect("(")?;
        Ok(Expr::Call(Callee::Library(function), self.arguments()?))
    }

    fn arguments(&mut self) -> ParseResult<Vec<Expr>> {
        if self.eat(")") {
            return Ok(Vec::new());
        }
        let arguments = self.list(Self::expr)?;
        self.expect(")")?;
        Ok(arguments)
    }
}

fn assignment(mut targets: Vec<Target>, mut values: Vec<Expr>) -> Statement {
    match (&targets[..], &values[..]) {
        ([Target::Slot(slot)], [_]) => Statement::Set(*slot, values.remove(0)),
        _ => Statement::Assign(std::mem::take(&mut targets), values),
    }
}

fn minus(operands: Box<(Expr, Expr)>) -> Expr {
    Expr::Arithmetic(|one, other| one - other, operands)
}

/// A constructor of the expression for a binary operator.
type MakeExpr = fn(Box<(Expr, Expr)>) -> Expr;

/// Returns the precedence and the constructor of a binary operator.
fn operator(op: &str) -> Option<(u8, MakeExpr)> {
    Some(match op {
        "or" => (1, Expr::Or),
        "and" => (2, Expr::And),
        "==" => (3, |operands| Expr::Equal(true, operands)),
        "~=" => (3, |operands| Expr::Equal(false, operands)),
        "<" => (3, |operands| Expr::Compare(Ordering::is_lt, operands)),
        "<=" => (3, |operands| Expr::Compare(Ordering::is_le, operands)),
        ">" => (3, |operands| Expr::Compare(Ordering::is_gt, operands)),
        ">=" => (3, |operands| Expr::Compare(Ordering::is_ge, operands)),
        ".." => (4, Expr::Concat),
        "+" => (5, |operands| {
            Expr::Arithmetic(|one, other| one + other, operands)
        }),
        "-" => (5, minus),
        "*" => (6, |operands| {
            Expr::Arithmetic(|one, other| one * other, operands)
        }),
        "/" => (6, |operands| {
            Expr::Arithmetic(|one, other| one / other, operands)
        }),
        // In Lua, the result has the sign of the divisor.
        "%" => (6, |operands| {
            Expr::Arithmetic(|one, other| one - (one / other).floor() * other, operands)
        }),
        _ => return None,
    })
}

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
