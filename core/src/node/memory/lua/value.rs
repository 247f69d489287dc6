//! Lua values and tables, and their conversion to strings and RESP responses.
//!
//! The conversions follow Lua 5.1 and Redis exactly, including their loss of precision. A script that would corrupt a
//! 16-digit fencing token on a real server does so here too.

use std::cell::RefCell;
use std::rc::Rc;

use crate::node::memory::keyspace::Text;
use crate::protocol::RespValue;

/// The result of an evaluation step. The error is the response that ends the script, boxed to keep the result small.
pub(in crate::node::memory) type LuaResult<T> = Result<T, Box<RespValue>>;

/// Returns a Lua runtime error.
pub(super) fn runtime_error<T>(message: impl Into<String>) -> LuaResult<T> {
    Err(Box::new(RespValue::Error("ERR".to_owned(), message.into())))
}

/// A Lua value. Literals, `KEYS` and `ARGV` are borrowed instead of copied.
///
/// `True` and `False` are separate variants for speed: a one-byte payload next to the tag would split every copy of a
/// value into two dependent moves.
#[derive(Debug, Clone, Default)]
pub(in crate::node::memory) enum Value<'a> {
    #[default]
    Nil,
    False,
    True,
    Number(f64),
    Borrowed(&'a [u8]),
    Text(Text),
    Function(usize),
    Table(Rc<RefCell<Table<'a>>>),
    /// The table `{ok = "OK"}`, which represents the response `+OK`.
    Okay,
}

/// A Lua table with an array part and string-keyed fields. Scripts use few fields, so lookup is a linear search.
#[derive(Debug, Default)]
pub(in crate::node::memory) struct Table<'a> {
    pub(super) items: Vec<Value<'a>>,
    fields: Vec<(Value<'a>, Value<'a>)>,
}

/// The maximum array length, so that an invalid index cannot exhaust memory.
const ITEMS_MAX: usize = 1 << 20;

impl<'a> Value<'a> {
    pub(super) fn is_truthy(&self) -> bool {
        !matches!(self, Value::Nil | Value::False)
    }

    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Value::Nil => "nil",
            Value::False | Value::True => "boolean",
            Value::Number(_) => "number",
            Value::Borrowed(_) | Value::Text(_) => "string",
            Value::Function(_) => "function",
            Value::Table(_) | Value::Okay => "table",
        }
    }

    pub(super) fn bytes(&self) -> Option<&[u8]> {
        match self {
            Value::Borrowed(text) => Some(text),
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Converts the value like `tonumber`. A string converts only if all of it is a number.
    pub(super) fn number(&self) -> Option<f64> {
        match self {
            Value::Number(number) => Some(*number),
            other => std::str::from_utf8(other.bytes()?)
                .ok()?
                .trim()
                .parse()
                .ok(),
        }
    }

    /// Converts the value to a string like the `..` operator, which keeps only 14 significant digits of a number.
    pub(super) fn into_text(self) -> LuaResult<Self> {
        match self {
            Value::Number(number) => Ok(Value::format_number(number, 14)),
            Value::Borrowed(_) | Value::Text(_) => Ok(self),
            other => runtime_error(format!(
                "cannot convert a {} to a string",
                other.type_name()
            )),
        }
    }

    /// Formats a number like C's `%.{digits}g`. Lua uses 14 digits, and Redis uses 17.
    pub(in crate::node::memory) fn format_number(number: f64, digits: usize) -> Self {
        let whole = number as i64;
        if whole as f64 != number || number.abs() >= 10_f64.powi(digits as i32) {
            return Value::Text(format_general(number, digits).into_bytes().into());
        }
        // Nearly all numbers are integers, which are formatted without a temporary allocation.
        let (mut buffer, mut first, mut rest) = ([0; 20], 20, whole.unsigned_abs());
        while rest > 0 || first == 20 {
            first -= 1;
            buffer[first] = b'0' + (rest % 10) as u8;
            rest /= 10;
        }
        if whole < 0 {
            first -= 1;
            buffer[first] = b'-';
        }
        Value::Text(buffer[first..].into())
    }

    pub(in crate::node::memory) fn table(
        mut items: Vec<Value<'a>>,
        fields: Vec<(Value<'a>, Value<'a>)>,
    ) -> Self {
        trim(&mut items);
        Value::Table(Rc::new(RefCell::new(Table { items, fields })))
    }

    /// Converts an error to the table `{err = …}` that `redis.pcall` returns.
    pub(super) fn from_error(error: &RespValue) -> Self {
        let text = match error {
            RespValue::Error(code, text) => format!("{code} {text}"),
            other => format!("{other:?}"),
        };
        let field = (
            Value::Borrowed(b"err"),
            Value::Text(text.into_bytes().into()),
        );
        Value::table(Vec::new(), vec![field])
    }

    /// Converts a script's result as Redis does: numbers are truncated to integers, and an array ends at the first nil.
    pub(in crate::node::memory) fn into_resp(self) -> RespValue {
        match self {
            Value::Nil | Value::False | Value::Function(_) => RespValue::Nil,
            Value::True => RespValue::Int(1),
            Value::Okay => RespValue::Okay,
            Value::Number(number) => RespValue::Int(number as i64),
            Value::Borrowed(text) => RespValue::Bytes(text.to_vec()),
            Value::Text(text) => RespValue::Bytes(text.to_vec()),
            Value::Table(table) => {
                let table = table.borrow();
                if let Some(error) = table.get(&Value::Borrowed(b"err")).bytes() {
                    let error = String::from_utf8_lossy(error);
                    let (code, text) = error.split_once(' ').unwrap_or((&error, ""));
                    return RespValue::Error(code.to_owned(), text.to_owned());
                }
                let items = table.items.iter();
                let items = items.take_while(|item| !matches!(item, Value::Nil));
                RespValue::List(items.cloned().map(Value::into_resp).collect())
            }
        }
    }
}

impl From<bool> for Value<'_> {
    fn from(flag: bool) -> Self {
        if flag { Value::True } else { Value::False }
    }
}

impl PartialEq for Value<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Value::Nil, Value::Nil) => true,
            (Value::False, Value::False) | (Value::True, Value::True) => true,
            (Value::Number(one), Value::Number(other)) => one == other,
            (Value::Table(one), Value::Table(other)) => Rc::ptr_eq(one, other),
            _ => self.bytes().is_some() && self.bytes() == other.bytes(),
        }
    }
}

impl<'a> Table<'a> {
    pub(super) fn get(&self, key: &Value<'a>) -> Value<'a> {
        let found = match key {
            Value::Number(at) => array_index(*at).and_then(|index| self.items.get(index)),
            key => {
                let field = self.fields.iter().find(|(known, _)| known == key);
                field.map(|(_, value)| value)
            }
        };
        found.cloned().unwrap_or_default()
    }

    pub(super) fn set(&mut self, key: Value<'a>, value: Value<'a>) -> LuaResult<()> {
        if key.bytes().is_some() {
            self.fields.retain(|(known, _)| *known != key);
            self.fields.push((key, value));
            return Ok(());
        }
        let Some(index) = key.number().and_then(array_index) else {
            return runtime_error(format!(
                "cannot use this {} as a table index",
                key.type_name()
            ));
        };
        if index >= self.items.len() {
            self.items.resize(index + 1, Value::Nil);
        }
        self.items[index] = value;
        trim(&mut self.items);
        Ok(())
    }
}

/// Removes trailing nils, which do not count toward a table's length.
fn trim(items: &mut Vec<Value<'_>>) {
    while let Some(Value::Nil) = items.last() {
        items.pop();
    }
}

/// Converts a 1-based Lua index to a 0-based one. Returns `None` unless it is an integer from 1 to [`ITEMS_MAX`].
fn array_index(at: f64) -> Option<usize> {
    let index = at as usize;
    (index as f64 == at && (1..=ITEMS_MAX).contains(&index)).then(|| index - 1)
}

/// Formats any number like C's `%.{digits}g`.
fn format_general(number: f64, digits: usize) -> String {
    let size = number.abs();
    if number.fract() == 0.0 && size < 10_f64.powi(digits as i32) {
        return (number as i64).to_string();
    }
    let trimmed = |text: &str| text.trim_end_matches('0').trim_end_matches('.').to_owned();
    if size < 10_f64.powi(digits as i32) && size >= 1e-4 {
        let whole = size.log10().floor() as i32 + 1;
        return trimmed(&format!("{number:.*}", (digits as i32 - whole) as usize));
    }
    let text = format!("{number:.*e}", digits - 1);
    match text.split_once('e') {
        Some((mantissa, exponent)) => {
            let (sign, exponent) = match exponent.strip_prefix('-') {
                Some(exponent) => ('-', exponent),
                None => ('+', exponent),
            };
            format!("{}e{sign}{exponent:0>2}", trimmed(mantissa))
        }
        // Infinity or NaN.
        None => text.to_lowercase(),
    }
}
