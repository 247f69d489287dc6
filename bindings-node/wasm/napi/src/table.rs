//! Stores the objects that JavaScript refers to by numeric handle, and dispatches method calls to them.

use std::any::Any;
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use crate::sys::{napi_env, napi_value};
use crate::write::{ToNapiValue, json};
use crate::{Arguments, Error, Result};

/// How a method returns its result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answered {
    /// It returns the result synchronously.
    Now,
    /// It delivers the result asynchronously. The argument at this index is the call id.
    Later(usize),
    /// It has no result.
    Never,
}

/// Serializes as `"now"`, `"never"` or the index.
impl ToNapiValue for Answered {
    unsafe fn to_napi_value(_: napi_env, value: Self) -> Result<napi_value> {
        match value {
            Answered::Now => json("now"),
            Answered::Later(index) => Ok(index.to_string()),
            Answered::Never => json("never"),
        }
    }
}

/// An object whose methods JavaScript can call. The `#[napi]` attribute implements this trait.
pub trait Class: 'static {
    /// The name of each method, and how it returns its result.
    const METHODS: &'static [(&'static str, Answered)];

    /// Calls `method` and returns its result as JSON.
    fn call(&self, method: &str, arguments: &Arguments<'_>) -> Result<napi_value>;
}

/// A type-erased object, with the function that dispatches its methods.
struct Entry {
    object: Rc<dyn Any>,
    call: fn(&dyn Any, &str, &Arguments<'_>) -> Result<napi_value>,
}

#[derive(Default)]
struct Table {
    last: u32,
    objects: HashMap<u32, Entry>,
}

thread_local! {
    static TABLE: RefCell<Table> = RefCell::default();
}

/// Stores `object` until [`forget`] is called. Returns its handle and class name as JSON.
pub fn keep<T: Class>(class: &str, object: T) -> napi_value {
    let call = |object: &dyn Any, method: &str, arguments: &Arguments<'_>| match object
        .downcast_ref::<T>()
    {
        Some(object) => object.call(method, arguments),
        None => Err(Error::unknown(method)),
    };
    let object = Rc::new(object);
    let handle = TABLE.with_borrow_mut(|table| {
        table.last += 1;
        table.objects.insert(table.last, Entry { object, call });
        table.last
    });
    format!("{{\"$\":{handle},\"class\":\"{class}\"}}")
}

/// Returns the object with this handle, if it has type `T`.
pub(crate) fn get<T: 'static>(handle: u32) -> Option<Rc<T>> {
    let object = TABLE.with_borrow(|table| {
        let entry = table.objects.get(&handle);
        entry.map(|entry| Rc::clone(&entry.object))
    });
    object?.downcast().ok()
}

/// Calls a method of the object with this handle.
pub fn call(handle: u32, method: &str, arguments: &Arguments<'_>) -> Result<napi_value> {
    let entry = TABLE.with_borrow(|table| {
        let entry = table.objects.get(&handle);
        entry.map(|entry| (Rc::clone(&entry.object), entry.call))
    });
    // The table is no longer borrowed here, because the method may store a new object.
    let (object, call) = entry.ok_or_else(|| Error::unknown(method))?;
    call(&*object, method, arguments)
}

/// Drops the object with this handle.
pub fn forget(handle: u32) {
    let entry = TABLE.with_borrow_mut(|table| table.objects.remove(&handle));
    drop(entry);
}
