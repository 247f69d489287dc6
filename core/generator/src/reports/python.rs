//! Generates the reports as frozen Python dataclasses, formatted as `ruff format` expects.

use quorlock::report_schema::{Field, JobInspection, Kind, Report, Schema};
use quorlock::{
    BreakReport, Event, Health, HeldSlot, ListedHolder, ListedLock, ListedNode, Listing,
    NodeHealth, NodeView, SharerView, Stats, Warning,
};

use super::{Docs, prefixed};

const LINE_WIDTH: usize = 104;

/// What earlier releases fixed about one dataclass.
struct Class {
    schema: &'static Schema,
    /// The constructor's required parameters, in order. All other fields follow with a default, so that existing
    /// constructor calls and pickles keep working.
    required: &'static str,
    /// The source of the class's special methods.
    methods: &'static str,
}

const CLASSES: [Class; 14] = [
    Class {
        schema: SharerView::SCHEMA,
        required: "mode owner remaining",
        methods: "",
    },
    Class {
        schema: NodeView::SCHEMA,
        required: "node owner remaining fencing_counter waiters sharers sharers_waiting guarded fault",
        methods: "",
    },
    Class {
        schema: HeldSlot::SCHEMA,
        required: "slot holder",
        methods: "",
    },
    Class {
        schema: JobInspection::SCHEMA,
        required: "resource holder quorum nodes slots",
        methods: "",
    },
    Class {
        schema: NodeHealth::SCHEMA,
        required: "node fault round_trip server version mode role append_only eviction replicas guarded",
        methods: "",
    },
    Class {
        schema: Warning::SCHEMA,
        required: "name message",
        methods: "\n    def __str__(self) -> str:\n        return self.message\n",
    },
    Class {
        schema: Health::SCHEMA,
        required: "has_quorum quorum nodes warnings",
        methods: r#"
    def __bool__(self) -> bool:
        """Returns ``has_quorum``."""
        return self.has_quorum
"#,
    },
    Class {
        schema: Stats::SCHEMA,
        required: "acquired contended failed renewed lost released detached adopted node_faults rounds waited held \
                   renewal_margin_min",
        methods: "",
    },
    Class {
        schema: Event::SCHEMA,
        required: "kind resource detail span attempts",
        methods: "",
    },
    Class {
        schema: ListedHolder::SCHEMA,
        required: "owner state",
        methods: "",
    },
    Class {
        schema: ListedLock::SCHEMA,
        required: "resource kind",
        methods: "",
    },
    Class {
        schema: ListedNode::SCHEMA,
        required: "node",
        methods: "",
    },
    Class {
        schema: Listing::SCHEMA,
        required: "locks",
        methods: r#"
    def __iter__(self) -> Iterator[ListedLock]:
        """Iterates over ``locks``."""
        return iter(self.locks)

    def __len__(self) -> int:
        """Returns the number of locks."""
        return len(self.locks)
"#,
    },
    Class {
        schema: BreakReport::SCHEMA,
        required: "resource outcome",
        methods: "",
    },
];

/// Fields that are properties in Python, each with the stored field that it returns.
const PROPERTIES: [(&str, &str); 1] = [("not_voting", "guarded")];

/// Returns the source of all dataclasses.
pub(super) fn classes() -> String {
    CLASSES.iter().map(class).collect()
}

fn class(class: &Class) -> String {
    let schema = class.schema;
    let position = |field: &Field| {
        class
            .required
            .split(' ')
            .position(|name| name == field.name)
    };
    let alias_of = |field: &Field| {
        PROPERTIES
            .iter()
            .find(|(name, _)| *name == field.name)
            .map(|(_, stored)| stored)
    };
    let mut stored: Vec<&Field> = schema
        .fields
        .iter()
        .filter(|field| alias_of(field).is_none())
        .collect();
    // The last fields of `ListedLock` are newer than the computed `held_for`, and must not change that argument's position.
    stored.sort_by_key(|field| {
        (
            position(field).unwrap_or(usize::MAX),
            schema.name == ListedLock::SCHEMA.name && matches!(field.name, "backlog" | "job_pause"),
        )
    });

    let mut source = format!(
        "\n\n@dataclass(frozen=True)\nclass {}:\n",
        class_name(schema)
    );
    source += &docstring("    ", with_summary_line(Docs::of_report(schema)));
    source += "\n";
    for field in &stored {
        let mut docs = Docs::of_field(field, "seconds");
        let annotation = match field.kind {
            // The name of a warning was released as a plain `str`.
            Kind::Enum(values) if schema.name == Warning::SCHEMA.name => {
                docs = docs.with_values(values);
                "str".to_owned()
            }
            _ => annotation(field),
        };
        let default = match position(field) {
            Some(_) => String::new(),
            None => format!(" = {}", default(field)),
        };
        source += &format!("    {}: {annotation}{default}\n", field.name);
        source += &docstring("    ", docs);
    }
    for field in schema.fields {
        if let Some(stored) = alias_of(field) {
            source += &format!(
                "\n    @property\n    def {}(self) -> {}:\n",
                field.name,
                annotation(field)
            );
            source += &docstring(
                "        ",
                with_summary_line(Docs::of_field(field, "seconds")),
            );
            source += &format!("        return self.{stored}\n");
        }
    }
    source += class.methods;
    source += "\n    @classmethod\n";
    source += &format!(
        "    def _from_native(cls, fields: dict[str, Any]) -> {}:\n",
        class_name(schema)
    );
    source += "        return cls(\n";
    for field in stored {
        source += &format!("            {}={},\n", field.name, conversion(field));
    }
    source + "        )\n"
}

fn class_name(schema: &Schema) -> &'static str {
    match schema.name {
        // `Warning` is a builtin.
        "Warning" => "HealthWarning",
        name => name,
    }
}

fn annotation(field: &Field) -> String {
    let name = match field.kind {
        Kind::Bool => "bool".to_owned(),
        Kind::U32 | Kind::U64 | Kind::Size | Kind::FencingToken => "int".to_owned(),
        Kind::Duration => "float".to_owned(),
        Kind::Text | Kind::Message => "str".to_owned(),
        Kind::Enum(values) if values.len() <= 3 || field.is_optional => {
            format!("Literal[\"{}\"]", values.join("\", \""))
        }
        Kind::Enum(values) => format!(
            "Literal[\n        \"{}\",\n    ]",
            values.join("\",\n        \"")
        ),
        Kind::Mode => "Mode".to_owned(),
        Kind::Fault => "Fault".to_owned(),
        Kind::List(item) => format!("tuple[{}, ...]", class_name(item)),
    };
    if field.is_optional {
        name + " | None"
    } else {
        name
    }
}

/// Returns the default of a field that was added after its class was first released.
fn default(field: &Field) -> &'static str {
    match field.kind {
        _ if field.is_optional => "None",
        Kind::Bool => "False",
        Kind::U32 | Kind::U64 | Kind::Size => "0",
        Kind::Duration => "0.0",
        Kind::Text | Kind::Message => "\"\"",
        Kind::Enum(values) if values.contains(&"unknown") => "\"unknown\"",
        Kind::List(_) => "()",
        _ => panic!(
            "the new field `{}` has no default in Python: make it an Option",
            field.name
        ),
    }
}

/// Returns the expression that converts a field of the dict which the extension module returns.
fn conversion(field: &Field) -> String {
    let value = format!("fields[\"{}\"]", field.name);
    match field.kind {
        Kind::Fault => format!("fault_of({value})"),
        Kind::List(item) => format!("tuple(map({}._from_native, {value}))", class_name(item)),
        _ => value,
    }
}

/// Makes the first sentence a paragraph, as PEP 257 requires for classes and methods.
fn with_summary_line(mut docs: Docs) -> Docs {
    if let Some((summary, rest)) = docs.0[0].clone().split_once(". ") {
        docs.0
            .splice(..1, [format!("{summary}."), String::new(), rest.to_owned()]);
    }
    docs
}

fn docstring(indent: &str, docs: Docs) -> String {
    const QUOTES: &str = "\"\"\"";
    let mut lines = docs
        .replace("`", "``")
        .wrap(LINE_WIDTH - indent.len() - 2 * QUOTES.len());
    lines[0].insert_str(0, QUOTES);
    match &mut lines[..] {
        [only] => only.push_str(QUOTES),
        _ => lines.push(QUOTES.to_owned()),
    }
    prefixed(indent, &lines)
}
