//! Converts the engine's reports to the generated C structs in `report_structs.rs`.
//!
//! Each struct reads its members by field name from a [`FieldReader`]. C has no optional values, so a missing value
//! becomes NULL, 0 or -1, as each member's comment states.

use std::ffi::{CString, c_char};
use std::ptr;

use engine::report_schema::{self, Fields, Value};

use crate::c_string::to_c_string;
use crate::call_error::{CallError, to_c_message};
use crate::convert::{fractional_millis, millis};
use crate::mode::Mode;

/// A C struct that represents one of the engine's reports.
pub(crate) trait ReportStruct: Copy {
    /// The engine's type for the report.
    type Source: report_schema::Report;

    /// Builds the struct. Its string members point into `fields`.
    fn read(fields: &mut FieldReader) -> Self;
}

/// A report struct together with the strings that it points to.
pub(crate) struct OwnedReport<T> {
    value: T,
    _strings: Vec<CString>,
}

// SAFETY: the only pointers in a report struct lead to `_strings`, which this value owns and never changes.
unsafe impl<T: ReportStruct> Send for OwnedReport<T> {}
// SAFETY: as above.
unsafe impl<T: ReportStruct> Sync for OwnedReport<T> {}

impl<T: ReportStruct> OwnedReport<T> {
    pub(crate) fn new(report: &T::Source) -> Self {
        let mut reader = FieldReader {
            fields: report_schema::Report::fields(report),
            strings: Vec::new(),
        };
        OwnedReport {
            value: T::read(&mut reader),
            _strings: reader.strings,
        }
    }

    /// Converts each report in a list.
    pub(crate) fn list(reports: &[T::Source]) -> Vec<Self> {
        reports.iter().map(OwnedReport::new).collect()
    }

    /// Returns a copy of the struct. Its strings are valid until `self` is dropped.
    pub(crate) fn get(&self) -> T {
        self.value
    }
}

/// Returns `entries[index]`, or an error that names `argument` and the member with the number of entries.
pub(crate) fn entry_at<'a, T>(
    entries: &'a [T],
    argument: &'static str,
    index: usize,
    count_member: &str,
) -> Result<&'a T, Box<CallError>> {
    let message = || format!("must be less than {count_member}");
    entries
        .get(index)
        .ok_or_else(|| engine::Error::invalid(argument, message()).into())
}

/// Returns a report's fields as C values, and keeps the strings that it returns alive.
pub(crate) struct FieldReader {
    fields: Fields,
    strings: Vec<CString>,
}

impl FieldReader {
    pub(crate) fn flag(&self, name: &str) -> bool {
        matches!(self.value(name), Value::Bool(true))
    }

    /// Returns 1 for true, 0 for false, and -1 for a missing value.
    pub(crate) fn optional_flag(&self, name: &str) -> i32 {
        match self.value(name) {
            Value::Bool(flag) => i32::from(*flag),
            _ => -1,
        }
    }

    /// Returns 0 for a missing value. `N` is the field's own integer type, so the value always fits.
    pub(crate) fn integer<N: TryFrom<u64> + Default>(&self, name: &str) -> N {
        match self.value(name) {
            Value::Integer(number) => N::try_from(*number).unwrap_or_default(),
            _ => N::default(),
        }
    }

    /// Returns -1 for a missing value.
    pub(crate) fn optional_integer(&self, name: &str) -> i64 {
        match self.value(name) {
            Value::Integer(number) => signed(*number),
            _ => -1,
        }
    }

    /// Returns -1 for a missing value.
    pub(crate) fn fractional_millis(&self, name: &str) -> f64 {
        match self.value(name) {
            Value::Duration(duration) => fractional_millis(*duration),
            _ => -1.0,
        }
    }

    pub(crate) fn millis(&self, name: &str) -> u64 {
        match self.value(name) {
            Value::Duration(duration) => millis(*duration),
            _ => 0,
        }
    }

    /// Returns -1 for a missing value.
    pub(crate) fn optional_millis(&self, name: &str) -> i64 {
        match self.value(name) {
            Value::Duration(duration) => signed(millis(*duration)),
            _ => -1,
        }
    }

    pub(crate) fn mode(&self, name: &str) -> Mode {
        match self.value(name) {
            Value::Mode(mode) => Mode::of(Some(*mode)),
            _ => Mode::None,
        }
    }

    /// Returns the length of a list.
    pub(crate) fn count(&self, name: &str) -> usize {
        match self.value(name) {
            Value::List(reports) => reports.len(),
            _ => 0,
        }
    }

    pub(crate) fn text(&mut self, name: &str) -> *const c_char {
        match self.value(name) {
            Value::Text(text) => self.keep(to_c_string(text)),
            _ => ptr::null(),
        }
    }

    /// Returns a message, with its option names spelled like the members of the options structs.
    pub(crate) fn message(&mut self, name: &str) -> *const c_char {
        match self.value(name) {
            Value::Text(text) => self.keep(to_c_message(text)),
            _ => ptr::null(),
        }
    }

    pub(crate) fn fault_class(&mut self, name: &str) -> *const c_char {
        match self.value(name) {
            Value::Fault(fault) => self.keep(to_c_string(fault.class.name())),
            _ => ptr::null(),
        }
    }

    pub(crate) fn fault_detail(&mut self, name: &str) -> *const c_char {
        match self.value(name) {
            Value::Fault(fault) => self.keep(to_c_message(&fault.detail)),
            _ => ptr::null(),
        }
    }

    fn value(&self, name: &str) -> &Value {
        let found = self.fields.iter().find(|(field, _)| field.name == name);
        &found.expect("report_structs.rs is up to date").1
    }

    /// Stores a string and returns its address, which does not change when the vector grows or moves.
    fn keep(&mut self, string: CString) -> *const c_char {
        self.strings.push(string);
        self.strings
            .last()
            .map_or(ptr::null(), |string| string.as_ptr())
    }
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
