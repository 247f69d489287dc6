//! What scripts call and do not bring along: `redis`, and a part of Lua's own library.

use super::machine::Interpreter;
use super::pattern::{find, find_all};
use super::syntax::Library;
use super::value::{LuaResult, Value, runtime_error};

/// The number of command arguments that fit in a stack buffer. Longer commands allocate.
const INLINE_ARGS: usize = 12;

impl<'a> Interpreter<'a, '_, '_> {
    /// Calls a built-in function. Its arguments are on the stack from index `from` on.
    pub(super) fn library(&mut self, function: Library, from: usize) -> LuaResult<Value<'a>> {
        let number = |index| self.number_at(from + index);
        Ok(match function {
            Library::Call => self.command(from)?,
            Library::ProtectedCall => self
                .command(from)
                .unwrap_or_else(|error| Value::from_error(&error)),
            Library::Protected => {
                let Value::Function(function) = *self.at(from) else {
                    return runtime_error("pcall of what is no function");
                };
                // `pcall` returns an error as a value instead of ending the script.
                let (went_well, value) = match self.call_function(function, from + 1) {
                    Ok(value) => (true, value),
                    Err(error) => (false, Value::from_error(&error)),
                };
                self.extra_results.insert(0, value);
                went_well.into()
            }
            Library::Each => return runtime_error("ipairs without a for"),
            Library::Select => {
                let first = from + number(0)?.max(1.0) as usize;
                self.take_all(first)
            }
            Library::ToNumber => self.at(from).number().map_or(Value::Nil, Value::Number),
            Library::Type => Value::Borrowed(self.at(from).type_name().as_bytes()),
            Library::Unpack => {
                let Value::Table(table) = self.at(from).clone() else {
                    return runtime_error("unpack of what is no table");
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
            Library::Absolute => Value::Number(number(0)?.abs()),
            Library::Ceiling => Value::Number(number(0)?.ceil()),
            Library::Floor => Value::Number(number(0)?.floor()),
            Library::Largest | Library::Smallest => {
                let numbers = (0..self.stack.len() - from).map(number);
                let numbers = numbers.collect::<LuaResult<Vec<_>>>()?.into_iter();
                let chosen = match function {
                    Library::Largest => numbers.reduce(f64::max),
                    _ => numbers.reduce(f64::min),
                };
                chosen.map_or(Value::Nil, Value::Number)
            }
            Library::Lower => Value::Text(self.text(from)?.to_ascii_lowercase().into()),
            Library::Part => {
                let text = self.text(from)?;
                let length = text.len() as f64;
                let from_end = |at: f64| if at < 0.0 { length + at + 1.0 } else { at };
                let first = from_end(number(1)?).max(1.0) as usize;
                let last = self.at(from + 2).number().unwrap_or(-1.0);
                let last = from_end(last).clamp(0.0, length) as usize;
                Value::Text(text.get(first - 1..last).unwrap_or_default().into())
            }
            Library::Format => self.format(from)?,
            Library::Find | Library::Match | Library::Matches | Library::Replace => {
                self.search(function, from)?
            }
        })
    }

    fn at(&self, place: usize) -> &Value<'a> {
        self.stack.get(place).unwrap_or(&Value::Nil)
    }

    fn number_at(&self, place: usize) -> LuaResult<f64> {
        let value = self.at(place);
        let number = value.number();
        number.map_or_else(
            || runtime_error(format!("a {} for a number", value.type_name())),
            Ok,
        )
    }

    fn text(&self, place: usize) -> LuaResult<&[u8]> {
        let value = self.at(place);
        let text = value.bytes();
        text.map_or_else(
            || runtime_error(format!("a {} for a text", value.type_name())),
            Ok,
        )
    }

    /// Implements `redis.call`.
    fn command(&mut self, from: usize) -> LuaResult<Value<'a>> {
        for word in &mut self.stack[from..] {
            if let Value::Number(number) = word {
                // Redis converts numbers with 17 digits, unlike Lua's 14.
                *word = Value::format_number(*number, 17);
            } else if word.bytes().is_none() {
                return runtime_error(
                    "Lua redis lib command arguments must be strings or integers",
                );
            }
        }
        let given = &self.stack[from..];
        let (mut few, mut many) = ([&b""[..]; INLINE_ARGS], Vec::new());
        let words = match few.get_mut(..given.len()) {
            Some(few) => few,
            None => {
                many.resize(given.len(), &b""[..]);
                &mut many[..]
            }
        };
        for (word, value) in words.iter_mut().zip(given) {
            *word = value.bytes().unwrap_or_default();
        }
        self.commands.run(words)
    }

    /// Implements `string.format` for `%s` and `%.0f`.
    fn format(&self, from: usize) -> LuaResult<Value<'a>> {
        let (mut text, mut place) = (Vec::with_capacity(32), from);
        let mut parts = self.text(from)?.split(|byte| *byte == b'%');
        text.extend_from_slice(parts.next().unwrap_or_default());
        for part in parts {
            place += 1;
            let behind = if let Some(behind) = part.strip_prefix(b"s") {
                let value = self.at(place).clone().into_text()?;
                text.extend_from_slice(value.bytes().unwrap_or_default());
                behind
            } else if let Some(behind) = part.strip_prefix(b".0f") {
                let number = match self.number_at(place)?.round_ties_even() {
                    number if number.abs() < 1e17 => Value::format_number(number, 17),
                    number => Value::Text(format!("{number:.0}").into_bytes().into()),
                };
                if part.len() == self.text(from)?.len() - 1 {
                    return Ok(number);
                }
                text.extend_from_slice(number.bytes().unwrap_or_default());
                behind
            } else {
                return runtime_error("a format other than %s and %.0f");
            };
            text.extend_from_slice(behind);
        }
        Ok(Value::Text(text.into()))
    }

    /// Implements `string.find`, `string.match`, `string.gmatch` and `string.gsub`.
    fn search(&mut self, function: Library, from: usize) -> LuaResult<Value<'a>> {
        let (text, pattern) = (self.text(from)?, self.text(from + 1)?);
        let part = |(start, end): (usize, usize)| Value::Text(text[start..end].into());
        let mut given = Vec::new();
        match function {
            Library::Matches | Library::Replace => {
                let all = find_all(text, pattern);
                if function == Library::Matches {
                    // If the pattern has a capture, `gmatch` yields it instead of the whole match.
                    let items = all.iter().map(|found| part(found[found.len().min(2) - 1]));
                    return Ok(Value::table(items.collect(), Vec::new()));
                }
                let (with, mut replaced, mut kept) = (self.text(from + 2)?, Vec::new(), 0);
                if with.contains(&b'%') {
                    return runtime_error("gsub with captures");
                }
                for found in &all {
                    replaced.extend_from_slice(&text[kept..found[0].0]);
                    replaced.extend_from_slice(with);
                    kept = found[0].1;
                }
                replaced.extend_from_slice(&text[kept..]);
                given.extend([
                    Value::Text(replaced.into()),
                    Value::Number(all.len() as f64),
                ]);
            }
            // `match` returns the captures, or the whole match if there are none.
            Library::Match => {
                let found = find(text, pattern, 0).unwrap_or_default();
                given.extend(
                    found[usize::from(found.len() > 1)..]
                        .iter()
                        .copied()
                        .map(part),
                );
            }
            _ if self.at(from + 3).is_truthy() => {
                let place = (0..text.len()).find(|at| text[*at..].starts_with(pattern));
                given.extend(place.map(|place| Value::Number(place as f64 + 1.0)));
            }
            _ => return runtime_error("find with a pattern"),
        }
        self.stack.truncate(from);
        self.stack.extend(given);
        Ok(self.take_all(from))
    }
}
