//! A tree-walking Lua interpreter, with the built-in functions that the scripts call.
//!
//! Variables, arguments and temporary values share one stack. A call returns its first result directly and leaves the
//! others in `extra_results`, so the usual single result needs no allocation.

use std::mem::{replace, take};

use super::syntax::{Callee, Expr, Program, Slot, Statement, Target};
use super::value::{LuaResult, Value, runtime_error};
use crate::node::memory::commands::Commands;
use crate::protocol::RespValue;

/// How control leaves a block.
enum Flow<'a> {
    Normal,
    Break,
    /// Contains the first result. The others are in `extra_results`.
    Return(Value<'a>),
}

/// The state of one script execution.
pub(super) struct Interpreter<'a, 'b, 'c> {
    program: &'static Program,
    /// `KEYS` and `ARGV`.
    args: [&'b [&'a [u8]]; 2],
    /// The script's variables, followed by the local variables and temporary values of each active call.
    pub(super) stack: Vec<Value<'a>>,
    /// The stack index of the running function's first variable.
    base: usize,
    /// The running function's `...` arguments.
    varargs: Vec<Value<'a>>,
    /// The results of the last call after the first.
    pub(super) extra_results: Vec<Value<'a>>,
    pub(super) commands: &'b mut Commands<'c>,
}

impl<'a, 'b, 'c> Interpreter<'a, 'b, 'c> {
    pub(super) fn new(
        program: &'static Program,
        words: [&'b [&'a [u8]]; 2],
        commands: &'b mut Commands<'c>,
    ) -> Self {
        // Reserve space for a few nested calls.
        let mut stack = Vec::with_capacity(program.slots + 32);
        stack.resize(program.slots, Value::Nil);
        Interpreter {
            program,
            args: words,
            stack,
            base: 0,
            varargs: Vec::new(),
            extra_results: Vec::new(),
            commands,
        }
    }

    /// Runs the script and returns its response.
    pub(super) fn run(mut self) -> RespValue {
        match self.block(&self.program.body) {
            Ok(Flow::Return(value)) => value.into_resp(),
            Ok(_) => RespValue::Nil,
            Err(error) => *error,
        }
    }

    #[inline(always)]
    fn slot(&mut self, slot: Slot) -> &mut Value<'a> {
        match slot {
            Slot::Script(at) => &mut self.stack[at],
            Slot::Local(at) => &mut self.stack[self.base + at],
        }
    }

    #[inline(always)]
    fn arg(&self, list: usize, at: usize) -> Value<'a> {
        let word = self.args[list].get(at.wrapping_sub(1));
        word.map_or(Value::Nil, |word| Value::Borrowed(word))
    }

    fn block(&mut self, block: &'static [Statement]) -> LuaResult<Flow<'a>> {
        for statement in block {
            match self.statement(statement)? {
                Flow::Normal => {}
                end => return Ok(end),
            }
        }
        Ok(Flow::Normal)
    }

    /// Runs a loop body once. Returns `None` to continue, or the flow with which the loop exits.
    fn iterate(&mut self, body: &'static [Statement]) -> LuaResult<Option<Flow<'a>>> {
        Ok(match self.block(body)? {
            Flow::Normal => None,
            Flow::Break => Some(Flow::Normal),
            end => Some(end),
        })
    }

    fn statement(&mut self, statement: &'static Statement) -> LuaResult<Flow<'a>> {
        match statement {
            Statement::Set(slot, value) => {
                let value = self.value(value)?;
                *self.slot(*slot) = value;
            }
            Statement::Assign(targets, values) => self.assign(targets, values)?,
            Statement::Call(call) => drop(self.value(call)?),
            Statement::If(cases, otherwise) => {
                for (condition, block) in cases {
                    if self.value(condition)?.is_truthy() {
                        return self.block(block);
                    }
                }
                return self.block(otherwise);
            }
            Statement::While(condition, body) => {
                while self.value(condition)?.is_truthy() {
                    if let Some(end) = self.iterate(body)? {
                        return Ok(end);
                    }
                }
            }
            Statement::NumericFor(slot, range, body) => {
                let (mut at, to) = (self.number(&range[0])?, self.number(&range[1])?);
                let step = self.number(&range[2])?;
                while if step > 0.0 { at <= to } else { at >= to } {
                    *self.slot(*slot) = Value::Number(at);
                    if let Some(end) = self.iterate(body)? {
                        return Ok(end);
                    }
                    at += step;
                }
            }
            Statement::GenericFor(place, item, list, body) => {
                let Value::Table(list) = self.value(list)? else {
                    return runtime_error("ipairs of what is no table");
                };
                for at in 0.. {
                    let next = list.borrow().items.get(at).cloned().unwrap_or_default();
                    if let Value::Nil = next {
                        break;
                    }
                    if let Some(place) = place {
                        *self.slot(*place) = Value::Number((at + 1) as f64);
                    }
                    *self.slot(*item) = next;
                    if let Some(end) = self.iterate(body)? {
                        return Ok(end);
                    }
                }
            }
            Statement::Return(values) => return self.return_values(values).map(Flow::Return),
            Statement::Break => return Ok(Flow::Break),
        }
        Ok(Flow::Normal)
    }

    fn return_values(&mut self, values: &'static [Expr]) -> LuaResult<Value<'a>> {
        if let [Expr::Call(callee, arguments)] = values {
            // `return f()` forwards all results of the call.
            return self.call(callee, arguments);
        }
        let from = self.push(values)?;
        self.extra_results.clear();
        Ok(self.take_all(from))
    }

    /// Pops the values from index `from` on. Returns the first, and moves the others to `extra_results`.
    pub(super) fn take_all(&mut self, from: usize) -> Value<'a> {
        let mut values = self.stack.drain(from.min(self.stack.len())..);
        let first = values.next().unwrap_or_default();
        self.extra_results.extend(values);
        first
    }

    /// Runs a multiple assignment. As in Lua, all targets and values are evaluated before anything is assigned.
    fn assign(&mut self, targets: &'static [Target], values: &'static [Expr]) -> LuaResult<()> {
        let start = self.stack.len();
        for target in targets {
            if let Target::Index(table, key) = target {
                let both = [self.value(table)?, self.value(key)?];
                self.stack.extend(both);
            }
        }
        let (mut settled, from) = (start, self.push(values)?);
        for (index, target) in targets.iter().enumerate() {
            let value = self.stack.get_mut(from + index);
            let value = value.map(take).unwrap_or_default();
            match target {
                Target::Slot(slot) => *self.slot(*slot) = value,
                Target::Index(..) => {
                    let key = take(&mut self.stack[settled + 1]);
                    let Value::Table(table) = &self.stack[settled] else {
                        return runtime_error("a field of what is no table");
                    };
                    table.borrow_mut().set(key, value)?;
                    settled += 2;
                }
            }
        }
        self.stack.truncate(start);
        Ok(())
    }

    /// Evaluates `exprs` onto the stack, expanding a final call or `...`. Returns the stack index of the first value.
    fn push(&mut self, exprs: &'static [Expr]) -> LuaResult<usize> {
        let from = self.stack.len();
        for (index, expr) in exprs.iter().enumerate() {
            let is_last = index + 1 == exprs.len();
            if let (Expr::Varargs, true) = (expr, is_last) {
                self.stack.extend_from_slice(&self.varargs);
                break;
            }
            let value = self.value(expr)?;
            self.stack.push(value);
            if let (Expr::Call(..), true) = (expr, is_last) {
                self.stack.append(&mut self.extra_results);
            }
        }
        Ok(from)
    }

    fn call(
        &mut self,
        callee: &'static Callee,
        arguments: &'static [Expr],
    ) -> LuaResult<Value<'a>> {
        let function = match callee {
            Callee::Library(function) => {
                let from = self.push(arguments)?;
                self.extra_results.clear();
                let value = self.library(*function, from)?;
                self.stack.truncate(from);
                return Ok(value);
            }
            Callee::Script(function) => *function,
            Callee::Value(function) => match self.value(function)? {
                Value::Function(function) => function,
                other => return runtime_error(format!("a call of a {}", other.type_name())),
            },
        };
        let from = self.push(arguments)?;
        self.call_function(function, from)
    }

    /// Calls a function that the script defines. Its arguments are on the stack from index `from` on.
    pub(super) fn call_function(&mut self, function: usize, from: usize) -> LuaResult<Value<'a>> {
        let program = self.program;
        let function = &program.functions[function];
        let (behind, mut rest) = (from + function.parameters, Vec::new());
        if function.is_variadic && self.stack.len() > behind {
            rest = self.stack.split_off(behind);
        }
        self.stack.truncate(behind);
        self.stack.resize(from + function.slots, Value::Nil);
        let caller = (
            replace(&mut self.base, from),
            replace(&mut self.varargs, rest),
        );
        let flow = self.block(&function.body);
        (self.base, self.varargs) = caller;
        self.stack.truncate(from);
        if let Flow::Return(value) = flow? {
            return Ok(value);
        }
        self.extra_results.clear();
        Ok(Value::Nil)
    }

    fn number(&mut self, expr: &'static Expr) -> LuaResult<f64> {
        let value = self.value(expr)?;
        match value.number() {
            Some(number) => Ok(number),
            None => runtime_error(format!("arithmetic on a {}", value.type_name())),
        }
    }

    /// Evaluates an expression to its first value. The simplest and most frequent cases are inlined.
    #[inline(always)]
    fn value(&mut self, expr: &'static Expr) -> LuaResult<Value<'a>> {
        Ok(match expr {
            Expr::Text(text) => Value::Borrowed(text),
            Expr::Slot(slot) => self.slot(*slot).clone(),
            Expr::ArgConst(list, at) => self.arg(*list, *at),
            Expr::Number(number) => Value::Number(*number),
            expr => return self.compute(expr),
        })
    }

    fn compute(&mut self, expr: &'static Expr) -> LuaResult<Value<'a>> {
        Ok(match expr {
            Expr::Text(_) | Expr::Slot(_) | Expr::ArgConst(..) | Expr::Number(_) => {
                self.value(expr)?
            }
            Expr::Nil => Value::Nil,
            Expr::Bool(flag) => (*flag).into(),
            Expr::ArgAt(list, at) => {
                let at = self.number(at)?;
                self.arg(*list, at as usize)
            }
            Expr::ArgList(list) => {
                let words = self.args[*list].iter().copied();
                Value::table(words.map(Value::Borrowed).collect(), Vec::new())
            }
            Expr::Function(function) => Value::Function(*function),
            Expr::Varargs => self.varargs.first().cloned().unwrap_or_default(),
            Expr::First(inner) => self.value(inner)?,
            Expr::Index(both) => match (self.value(&both.0)?, self.value(&both.1)?) {
                (Value::Table(table), key) => table.borrow().get(&key),
                (Value::Okay, key) if key.bytes() == Some(b"ok") => Value::Borrowed(b"OK"),
                (Value::Okay, _) => Value::Nil,
                (other, _) => return runtime_error(format!("a field of a {}", other.type_name())),
            },
            Expr::Call(callee, arguments) => self.call(callee, arguments)?,
            Expr::Table(items, fields) => {
                let mut named = Vec::with_capacity(fields.len());
                for (name, value) in fields {
                    named.push((self.value(name)?, self.value(value)?));
                }
                let from = self.push(items)?;
                Value::table(self.stack.drain(from..).collect(), named)
            }
            Expr::And(both) => match self.value(&both.0)? {
                left if left.is_truthy() => self.value(&both.1)?,
                left => left,
            },
            Expr::Or(both) => match self.value(&both.0)? {
                left if left.is_truthy() => left,
                _ => self.value(&both.1)?,
            },
            Expr::Not(inner) => (!self.value(inner)?.is_truthy()).into(),
            Expr::Length(inner) => match self.value(inner)? {
                Value::Table(table) => Value::Number(table.borrow().items.len() as f64),
                other => match other.bytes() {
                    Some(text) => Value::Number(text.len() as f64),
                    None => return runtime_error(format!("the length of a {}", other.type_name())),
                },
            },
            Expr::Arithmetic(with, both) => {
                Value::Number(with(self.number(&both.0)?, self.number(&both.1)?))
            }
            Expr::Equal(wanted, both) => {
                let is_equal = self.value(&both.0)? == self.value(&both.1)?;
                (is_equal == *wanted).into()
            }
            Expr::Compare(is, both) => {
                let (left, right) = (self.value(&both.0)?, self.value(&both.1)?);
                let order = match (&left, &right) {
                    (Value::Number(left), Value::Number(right)) => left.partial_cmp(right),
                    // Unlike arithmetic, comparison does not convert strings to numbers.
                    _ => match (left.bytes(), right.bytes()) {
                        (Some(left), Some(right)) => Some(left.cmp(right)),
                        _ => {
                            let kinds = (left.type_name(), right.type_name());
                            return runtime_error(format!(
                                "a {} compared with a {}",
                                kinds.0, kinds.1
                            ));
                        }
                    },
                };
                order.is_some_and(is).into()
            }
            Expr::Concat(both) => {
                let both = [self.value(&both.0)?, self.value(&both.1)?];
                let [left, right] = both.map(Value::into_text);
                let (left, right) = (left?, right?);
                let both = [left.bytes(), right.bytes()].map(Option::unwrap_or_default);
                Value::Text(both.concat().into())
            }
        })
    }
}
