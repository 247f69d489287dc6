//! A tree-walking Lua interpreter, with the built-in functions that the scripts call.
//!
//! Variables, arguments and temporary values share one stack. A call returns its first result directly and leaves the
//! others in `extra_results`, so the usual single result needs no allocation.

use std::mem::{replace, take};

use super::parser::{Callee, Expr, Library, Program, Slot, Statement, Target};
use super::pattern::{find, find_all};
use super::value::{LuaResult, Value, runtime_error};
use crate::protocol::RespValue;

/// The server on which a script runs.
pub(in crate::node::memory) trait Server {
    /// Runs one Redis command. Returns its result as `redis.call` would.
    fn call<'v>(&mut self, args: &[&[u8]]) -> LuaResult<Value<'v>>;
}

/// How control leaves a block.
enum Flow<'a> {
    Normal,
    Break,
    /// Contains the first result. The others are in `extra_results`.
    Return(Value<'a>),
}

/// The state of one script execution.
pub(super) struct Interpreter<'a, 'b> {
    program: &'static Program,
    /// `KEYS` and `ARGV`.
    args: [&'b [&'a [u8]]; 2],
    /// The script's variables, followed by the local variables and temporary values of each active call.
    stack: Vec<Value<'a>>,
    /// The stack index of the running function's first variable.
    base: usize,
    /// The running function's `...` arguments.
    varargs: Vec<Value<'a>>,
    /// The results of the last call after the first.
    extra_results: Vec<Value<'a>>,
    server: &'b mut dyn Server,
}

impl<'a, 'b> Interpreter<'a, 'b> {
    pub(super) fn new(
        program: &'static Program,
        args: [&'b [&'a [u8]]; 2],
        server: &'b mut dyn Server,
    ) -> Self {
        // Reserve space for a few nested calls.
        let mut stack = Vec::with_capacity(program.slots + 32);
        stack.resize(program.slots, Value::Nil);
        Interpreter {
            program,
            args,
            stack,
            base: 0,
            varargs: Vec::new(),
            extra_results: Vec::new(),
            server,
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
        let arg = self.args[list].get(at.wrapping_sub(1));
        arg.map_or(Value::Nil, |arg| Value::Borrowed(arg))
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
            Statement::GenericFor(position, item, list, body) => {
                let Value::Table(list) = self.value(list)? else {
                    return runtime_error("ipairs expects a table");
                };
                for at in 0.. {
                    let next = list.borrow().items.get(at).cloned().unwrap_or_default();
                    if let Value::Nil = next {
                        break;
                    }
                    if let Some(position) = position {
                        *self.slot(*position) = Value::Number((at + 1) as f64);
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
    fn take_all(&mut self, from: usize) -> Value<'a> {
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
                let operands = [self.value(table)?, self.value(key)?];
                self.stack.extend(operands);
            }
        }
        let (mut target_index, from) = (start, self.push(values)?);
        for (index, target) in targets.iter().enumerate() {
            let value = self.stack.get_mut(from + index);
            let value = value.map(take).unwrap_or_default();
            match target {
                Target::Slot(slot) => *self.slot(*slot) = value,
                Target::Index(..) => {
                    let key = take(&mut self.stack[target_index + 1]);
                    let Value::Table(table) = &self.stack[target_index] else {
                        return runtime_error("cannot assign a field of a non-table value");
                    };
                    table.borrow_mut().set(key, value)?;
                    target_index += 2;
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
                other => return runtime_error(format!("cannot call a {}", other.type_name())),
            },
        };
        let from = self.push(arguments)?;
        self.call_function(function, from)
    }

    /// Calls a function that the script defines. Its arguments are on the stack from index `from` on.
    fn call_function(&mut self, function: usize, from: usize) -> LuaResult<Value<'a>> {
        let program = self.program;
        let function = &program.functions[function];
        let (params_end, mut rest) = (from + function.parameters, Vec::new());
        if function.is_variadic && self.stack.len() > params_end {
            rest = self.stack.split_off(params_end);
        }
        self.stack.truncate(params_end);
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
                let args = self.args[*list].iter().copied();
                Value::table(args.map(Value::Borrowed).collect(), Vec::new())
            }
            Expr::Function(function) => Value::Function(*function),
            Expr::Varargs => self.varargs.first().cloned().unwrap_or_default(),
            Expr::First(inner) => self.value(inner)?,
            Expr::Index(operands) => match (self.value(&operands.0)?, self.value(&operands.1)?) {
                (Value::Table(table), key) => table.borrow().get(&key),
                (Value::Okay, key) if key.bytes() == Some(b"ok") => Value::Borrowed(b"OK"),
                (Value::Okay, _) => Value::Nil,
                (other, _) => {
                    return runtime_error(format!("cannot index a {}", other.type_name()));
                }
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
            Expr::And(operands) => match self.value(&operands.0)? {
                left if left.is_truthy() => self.value(&operands.1)?,
                left => left,
            },
            Expr::Or(operands) => match self.value(&operands.0)? {
                left if left.is_truthy() => left,
                _ => self.value(&operands.1)?,
            },
            Expr::Not(inner) => (!self.value(inner)?.is_truthy()).into(),
            Expr::Length(inner) => match self.value(inner)? {
                Value::Table(table) => Value::Number(table.borrow().items.len() as f64),
                other => match other.bytes() {
                    Some(text) => Value::Number(text.len() as f64),
                    None => {
                        return runtime_error(format!(
                            "cannot get the length of a {}",
                            other.type_name()
                        ));
                    }
                },
            },
            Expr::Arithmetic(with, operands) => {
                Value::Number(with(self.number(&operands.0)?, self.number(&operands.1)?))
            }
            Expr::Equal(wanted, operands) => {
                let is_equal = self.value(&operands.0)? == self.value(&operands.1)?;
                (is_equal == *wanted).into()
            }
            Expr::Compare(is, operands) => {
                let (left, right) = (self.value(&operands.0)?, self.value(&operands.1)?);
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
            Expr::Concat(operands) => {
                let operands = [self.value(&operands.0)?, self.value(&operands.1)?];
                let [left, right] = operands.map(Value::into_text);
                let (left, right) = (left?, right?);
                let operands = [left.bytes(), right.bytes()].map(Option::unwrap_or_default);
                Value::Text(operands.concat().into())
            }
        })
    }
}

/// The number of command arguments that fit in a stack buffer. Longer commands allocate.
const INLINE_ARGS: usize = 12;

/// The built-in functions: `redis.call`, `redis.pcall` and parts of Lua's standard library.
impl<'a> Interpreter<'a, '_> {
    /// Calls a built-in function. Its arguments are on the stack from index `from` on.
    fn library(&mut self, function: Library, from: usize) -> LuaResult<Value<'a>> {
        let number = |index| self.number_at(from + index);
        Ok(match function {
            Library::RedisCall => self.command(from)?,
            Library::RedisPcall => self
                .command(from)
                .unwrap_or_else(|error| Value::from_error(&error)),
            Library::Pcall => {
                let Value::Function(function) = *self.at(from) else {
                    return runtime_error("pcall expects a function");
                };
                // `pcall` returns an error as a value instead of ending the script.
                let (succeeded, value) = match self.call_function(function, from + 1) {
                    Ok(value) => (true, value),
                    Err(error) => (false, Value::from_error(&error)),
                };
                self.extra_results.insert(0, value);
                succeeded.into()
            }
            Library::Ipairs => return runtime_error("ipairs is supported only in a for loop"),
            Library::Select => {
                let first = from + number(0)?.max(1.0) as usize;
                self.take_all(first)
            }
            Library::ToNumber => self.at(from).number().map_or(Value::Nil, Value::Number),
            Library::Type => Value::Borrowed(self.at(from).type_name().as_bytes()),
            Library::Unpack => {
                let Value::Table(table) = self.at(from).clone() else {
                    return runtime_error("unpack expects a table");
                };
                let items = &table.borrow().items;
                let first = self.at(from + 1).number().unwrap_or(1.0) as usize;
                let last = self.at(from + 2).number();
                let last = last.map_or(items.len(), |last| last as usize);
                let item = |at: usize| items.get(at.wrapping_sub(1)).cloned();
                self.stack.truncate(from);
                self.stack
                    .extend((first..=last).map(|at| item(at).unwrap_or_default()));
                self.take_all(from)
            }
            Library::Abs => Value::Number(number(0)?.abs()),
            Library::Ceil => Value::Number(number(0)?.ceil()),
            Library::Floor => Value::Number(number(0)?.floor()),
            Library::Max | Library::Min => {
                let numbers = (0..self.stack.len() - from).map(number);
                let numbers = numbers.collect::<LuaResult<Vec<_>>>()?.into_iter();
                let chosen = match function {
                    Library::Max => numbers.reduce(f64::max),
                    _ => numbers.reduce(f64::min),
                };
                chosen.map_or(Value::Nil, Value::Number)
            }
            Library::Lower => Value::Text(self.text(from)?.to_ascii_lowercase().into()),
            Library::Sub => {
                let text = self.text(from)?;
                let length = text.len() as f64;
                let from_end = |at: f64| if at < 0.0 { length + at + 1.0 } else { at };
                let first = from_end(number(1)?).max(1.0) as usize;
                let last = self.at(from + 2).number().unwrap_or(-1.0);
                let last = from_end(last).clamp(0.0, length) as usize;
                Value::Text(text.get(first - 1..last).unwrap_or_default().into())
            }
            Library::Format => self.format(from)?,
            Library::Find | Library::Match | Library::Gmatch | Library::Gsub => {
                self.search(function, from)?
            }
        })
    }

    fn at(&self, position: usize) -> &Value<'a> {
        self.stack.get(position).unwrap_or(&Value::Nil)
    }

    fn number_at(&self, position: usize) -> LuaResult<f64> {
        let value = self.at(position);
        let number = value.number();
        number.map_or_else(
            || runtime_error(format!("expected a number, got a {}", value.type_name())),
            Ok,
        )
    }

    fn text(&self, position: usize) -> LuaResult<&[u8]> {
        let value = self.at(position);
        let text = value.bytes();
        text.map_or_else(
            || runtime_error(format!("expected a string, got a {}", value.type_name())),
            Ok,
        )
    }

    /// Implements `redis.call`.
    fn command(&mut self, from: usize) -> LuaResult<Value<'a>> {
        for arg in &mut self.stack[from..] {
            if let Value::Number(number) = arg {
                // Redis converts numbers with 17 digits, unlike Lua's 14.
                *arg = Value::format_number(*number, 17);
            } else if arg.bytes().is_none() {
                return runtime_error(
                    "Lua redis lib command arguments must be strings or integers",
                );
            }
        }
        let values = &self.stack[from..];
        let (mut inline, mut heap) = ([&b""[..]; INLINE_ARGS], Vec::new());
        let args = match inline.get_mut(..values.len()) {
            Some(inline) => inline,
            None => {
                heap.resize(values.len(), &b""[..]);
                &mut heap[..]
            }
        };
        for (arg, value) in args.iter_mut().zip(values) {
            *arg = value.bytes().unwrap_or_default();
        }
        self.server.call(args)
    }

    /// Implements `string.format` for `%s` and `%.0f`.
    fn format(&self, from: usize) -> LuaResult<Value<'a>> {
        let (mut text, mut position) = (Vec::with_capacity(32), from);
        let mut parts = self.text(from)?.split(|byte| *byte == b'%');
        text.extend_from_slice(parts.next().unwrap_or_default());
        for part in parts {
            position += 1;
            let tail = if let Some(tail) = part.strip_prefix(b"s") {
                let value = self.at(position).clone().into_text()?;
                text.extend_from_slice(value.bytes().unwrap_or_default());
                tail
            } else if let Some(tail) = part.strip_prefix(b".0f") {
                let number = match self.number_at(position)?.round_ties_even() {
                    number if number.abs() < 1e17 => Value::format_number(number, 17),
                    number => Value::Text(format!("{number:.0}").into_bytes().into()),
                };
                if part.len() == self.text(from)?.len() - 1 {
                    return Ok(number);
                }
                text.extend_from_slice(number.bytes().unwrap_or_default());
                tail
            } else {
                return runtime_error("string.format supports only %s and %.0f");
            };
            text.extend_from_slice(tail);
        }
        Ok(Value::Text(text.into()))
    }

    /// Implements `string.find`, `string.match`, `string.gmatch` and `string.gsub`.
    fn search(&mut self, function: Library, from: usize) -> LuaResult<Value<'a>> {
        let (text, pattern) = (self.text(from)?, self.text(from + 1)?);
        let part = |(start, end): (usize, usize)| Value::Text(text[start..end].into());
        let mut values = Vec::new();
        match function {
            Library::Gmatch | Library::Gsub => {
                let all = find_all(text, pattern);
                if function == Library::Gmatch {
                    // If the pattern has a capture, `gmatch` yields it instead of the whole match.
                    let items = all.iter().map(|found| part(found[found.len().min(2) - 1]));
                    return Ok(Value::table(items.collect(), Vec::new()));
                }
                let (with, mut replaced, mut kept) = (self.text(from + 2)?, Vec::new(), 0);
                if with.contains(&b'%') {
                    return runtime_error(
                        "string.gsub does not support captures in the replacement",
                    );
                }
                for found in &all {
                    replaced.extend_from_slice(&text[kept..found[0].0]);
                    replaced.extend_from_slice(with);
                    kept = found[0].1;
                }
                replaced.extend_from_slice(&text[kept..]);
                values.extend([
                    Value::Text(replaced.into()),
                    Value::Number(all.len() as f64),
                ]);
            }
            // `match` returns the captures, or the whole match if there are none.
            Library::Match => {
                let found = find(text, pattern, 0).unwrap_or_default();
                values.extend(
                    found[usize::from(found.len() > 1)..]
                        .iter()
                        .copied()
                        .map(part),
                );
            }
            _ if self.at(from + 3).is_truthy() => {
                let first = self.at(from + 2).number().unwrap_or(1.0);
                if first < 1.0 {
                    return runtime_error("string.find supports only a positive start");
                }
                let mut starts = first as usize - 1..text.len();
                let position = starts.find(|at| text[*at..].starts_with(pattern));
                values.extend(position.map(|position| Value::Number(position as f64 + 1.0)));
            }
            _ => return runtime_error("string.find supports only plain searches"),
        }
        self.stack.truncate(from);
        self.stack.extend(values);
        Ok(self.take_all(from))
    }
}
