use super::*;

/// A class with one method, implemented by hand as `#[napi]` would generate it.
struct Counter(u32);

impl bindgen_prelude::ToNapiValue for Counter {
    unsafe fn to_napi_value(_: sys::napi_env, value: Self) -> Result<sys::napi_value> {
        Ok(keep("Counter", value))
    }
}

impl Class for Counter {
    const METHODS: &'static [(&'static str, Answered)] = &[("add", Answered::Now)];

    fn call(&self, method: &str, arguments: &Arguments<'_>) -> Result<sys::napi_value> {
        match method {
            "add" => json(self.0 + arguments.value::<u32>(0)?),
            _ => Err(Error::unknown(method)),
        }
    }
}

#[test]
fn values_are_written_as_javascript_reads_them() {
    let texts = vec!["a\"\u{1}\n".to_owned(), "ü".to_owned()];
    assert_eq!(json(texts), Ok(r#"["a\"\u0001\n","ü"]"#.to_owned()));
    assert_eq!(json(None::<bool>), Ok("null".to_owned()));
    let mut object = Object::new(Env);
    object.put("isHeld", true).expect("written");
    object.put("ms", 1.5).expect("written");
    assert_eq!(object.end(), r#"{"isHeld":true,"ms":1.5}"#);
}

#[test]
fn numbers_that_json_has_no_word_for_come_as_they_are() {
    let values = read(br#"["NaN","Infinity",7,null,"text"]"#);
    let arguments = Arguments(&values);
    assert!(arguments.value::<f64>(0).is_ok_and(f64::is_nan));
    assert_eq!(arguments.value(1), Ok(f64::INFINITY));
    assert_eq!(arguments.value(2), Ok(7.0));
    assert_eq!(arguments.value(3), Ok(None::<f64>));
    assert_eq!(arguments.value(5), Ok(None::<f64>), "a missing one is null");
    assert!(arguments.value::<f64>(4).is_err());
}

#[test]
fn an_object_is_there_until_it_is_forgotten() {
    assert_eq!(
        json(Counter(2)),
        Ok(r#"{"$":1,"class":"Counter"}"#.to_owned())
    );
    let three = read(b"[3]");
    assert_eq!(call(1, "add", &Arguments(&three)), Ok("5".to_owned()));
    assert!(call(1, "take", &Arguments(&three)).is_err());
    let itself = read(b"[1]");
    assert!(Arguments(&itself).object::<Counter>(0).is_ok());
    assert!(Arguments(&itself).object::<String>(0).is_err());
    forget(1);
    assert!(call(1, "add", &Arguments(&three)).is_err());
}
