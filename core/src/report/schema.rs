//! The `report!` macro, which makes a report's fields available by name.
//!
//! A report is a read-only result such as `Stats` or `Health`. Users get each report in four languages, and its fields
//! are listed only in its `report!` declaration:
//!
//! * At run time, the Python, Node.js and C bindings convert the values of [`Report::fields`].
//! * `make api` generates their type declarations, including the documentation, from [`Report::SCHEMA`].
//!
//! This module is for Quorlock's own bindings. It is not part of the stable API.

use std::borrow::Cow;
use std::time::Duration;

use crate::error::Fault;
use crate::types::{FencingToken, Mode};

/// A type that was declared with `report!`.
pub trait Report {
    /// The name, documentation and fields of the report.
    const SCHEMA: &'static Schema;

    /// Returns each field with its value, in the order of the declaration.
    fn fields(&self) -> Fields;
}

/// The fields of one report with their values.
pub type Fields = Vec<(&'static Field, Value)>;

/// The description of a report type.
#[derive(Debug)]
pub struct Schema {
    /// The name of the Rust type.
    pub name: &'static str,
    /// The lines of its doc comment.
    pub docs: &'static [&'static str],
    /// The stored fields, followed by the computed fields.
    pub fields: &'static [Field],
}

/// The description of one field.
#[derive(Debug, Clone, Copy)]
pub struct Field {
    /// The name in Rust. A duration has no unit in its name.
    pub name: &'static str,
    /// The lines of its doc comment.
    pub docs: &'static [&'static str],
    /// What the field contains.
    pub kind: Kind,
    /// True if the value can be [`Value::None`].
    pub is_optional: bool,
}

impl Field {
    /// Returns the name in camel case, with `Ms` appended for a duration. Shared by the addon and its generated types.
    pub fn javascript_name(&self) -> String {
        let mut words = self.name.split('_');
        let mut name = words.next().unwrap_or_default().to_owned();
        for word in words {
            let mut letters = word.chars();
            name.extend(letters.next().map(|initial| initial.to_ascii_uppercase()));
            name.extend(letters);
        }
        if matches!(self.kind, Kind::Duration) {
            name.push_str("Ms");
        }
        name
    }

    /// Describes a field of the Rust type `T`.
    pub(super) const fn new<T: FieldType>(
        name: &'static str,
        docs: &'static [&'static str],
    ) -> Self {
        Field {
            name,
            docs,
            kind: T::KIND,
            is_optional: T::IS_OPTIONAL,
        }
    }

    /// Replaces the kind that the Rust type implies.
    pub(super) const fn with_kind(self, kind: Kind) -> Self {
        Field { kind, ..self }
    }
}

/// What a field contains. The kind determines the field's type in each language.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// A `bool`.
    Bool,
    /// A `u32`.
    U32,
    /// A `u64`.
    U64,
    /// A `usize`.
    Size,
    /// A fencing token, which is a positive integer.
    FencingToken,
    /// A duration. Each binding converts it to its own unit.
    Duration,
    /// A string that is passed on unchanged, such as a lock name.
    Text,
    /// A string for people to read. Each binding respells the option names in it, such as `nodeTimeoutMs`.
    Message,
    /// One of these stable strings.
    Enum(&'static [&'static str]),
    /// The mode of a read/write lock. Unlike other enums, it has a named type in every language.
    Mode,
    /// A node's [`Fault`].
    Fault,
    /// A list of reports of this type.
    List(&'static Schema),
}

/// The value of one field.
#[derive(Debug, Clone)]
pub enum Value {
    /// An optional field without a value.
    None,
    /// The value of a [`Kind::Bool`].
    Bool(bool),
    /// The value of an integer kind or of a fencing token.
    Integer(u64),
    /// The value of a [`Kind::Duration`].
    Duration(Duration),
    /// The value of a [`Kind::Text`], [`Kind::Message`] or [`Kind::Enum`].
    Text(Cow<'static, str>),
    /// The value of a [`Kind::Mode`].
    Mode(Mode),
    /// The value of a [`Kind::Fault`].
    Fault(Fault),
    /// The fields of each report in a [`Kind::List`].
    List(Vec<Fields>),
}

/// A Rust type that a field of a report can have.
pub(super) trait FieldType {
    const KIND: Kind;
    const IS_OPTIONAL: bool = false;

    fn value(&self) -> Value;
}

/// Implements [`FieldType`]. Each row has the Rust type, its kind, and the conversion to a [`Value`].
macro_rules! field_types {
    ($($type:ty: $kind:expr, |$field:ident| $value:expr;)*) => {
        $(impl $crate::report::schema::FieldType for $type {
            const KIND: Kind = $kind;

            fn value(&self) -> Value {
                let $field = self;
                $value
            }
        })*
    };
}

field_types! {
    bool: Kind::Bool, |flag| Value::Bool(*flag);
    u32: Kind::U32, |number| Value::Integer(u64::from(*number));
    u64: Kind::U64, |number| Value::Integer(*number);
    usize: Kind::Size, |number| Value::Integer(*number as u64);
    FencingToken: Kind::FencingToken, |token| Value::Integer(token.get());
    Duration: Kind::Duration, |duration| Value::Duration(*duration);
    String: Kind::Text, |text| Value::Text(Cow::Owned(text.clone()));
    &'static str: Kind::Text, |text| Value::Text(Cow::Borrowed(*text));
    Cow<'static, str>: Kind::Text, |text| Value::Text(text.clone());
    Mode: Kind::Mode, |mode| Value::Mode(*mode);
    Fault: Kind::Fault, |fault| Value::Fault(fault.clone());
}

impl<T: FieldType> FieldType for Option<T> {
    const KIND: Kind = T::KIND;
    const IS_OPTIONAL: bool = true;

    fn value(&self) -> Value {
        self.as_ref().map_or(Value::None, T::value)
    }
}

impl<R: Report> FieldType for Vec<R> {
    const KIND: Kind = Kind::List(R::SCHEMA);

    fn value(&self) -> Value {
        Value::List(self.iter().map(R::fields).collect())
    }
}

/// Declares a struct and implements [`Report`] for it.
///
/// ```text
/// report! {
///     /// The first paragraph is used in every language.
///     ///
///     /// Further paragraphs are for Rust only.
///     #[derive(Debug)]
///     pub struct Example {
///         /// The Rust type implies the kind.
///         pub count: u64,
///         /// `as` selects another kind.
///         pub advice: String as Kind::Message,
///     }
///     computed {
///         /// A method of this name in Rust, and a field in the other languages.
///         is_empty: bool,
///     }
/// }
/// ```
///
/// For a type that is declared elsewhere, write `impl Example` instead of the struct.
///
/// Add new fields at the end, because their order is part of the Python API and the C ABI. Write field comments for
/// readers of any language: no Rust links, no option names, and no unit for a duration. The generator adds the unit and
/// translates `None`.
macro_rules! report {
    (
        $(#[doc = $doc:literal])+
        #[derive($($derive:ident),*)]
        $(#[$attribute:meta])*
        pub struct $name:ident {
            $($(#[doc = $field_doc:literal])+ pub $field:ident: $type:ty $(as $kind:expr)?,)*
        }
        $(computed { $($computed:tt)* })?
    ) => {
        $(#[doc = $doc])+
        #[derive($($derive),*)]
        $(#[$attribute])*
        pub struct $name {
            $($(#[doc = $field_doc])+ pub $field: $type,)*
        }

        report! {
            $(#[doc = $doc])+
            impl $name
            stored { $($(#[doc = $field_doc])+ $field: $type $(as $kind)?,)* }
            computed { $($($computed)*)? }
        }
    };
    (
        $(#[doc = $doc:literal])+
        impl $name:ident
        $(stored { $($(#[doc = $field_doc:literal])+ $field:ident: $type:ty $(as $kind:expr)?,)* })?
        computed { $($(#[doc = $method_doc:literal])+ $method:ident: $result:ty $(as $method_kind:expr)?,)* }
    ) => {
        const _: () = {
            use $crate::report::schema::{Field, FieldType, Fields, Report, Schema};

            #[doc(hidden)]
            impl Report for $name {
                const SCHEMA: &'static Schema = &Schema {
                    name: stringify!($name),
                    docs: &[$($doc),+],
                    fields: &[
                        $($(Field::new::<$type>(stringify!($field), &[$($field_doc),+])$(.with_kind($kind))?,)*)?
                        $(Field::new::<$result>(stringify!($method), &[$($method_doc),+])$(.with_kind($method_kind))?,)*
                    ],
                };

                fn fields(&self) -> Fields {
                    let values = [
                        $($(<$type as FieldType>::value(&self.$field),)*)?
                        $(<$result as FieldType>::value(&self.$method()),)*
                    ];
                    Self::SCHEMA.fields.iter().zip(values).collect()
                }
            }
        };
    };
}

pub(super) use {field_types, report};
