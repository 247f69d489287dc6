//! Collects the measured values and formats them as JSON.

use serde::Serialize;

use crate::machine::Machine;

/// One measured value.
#[derive(Serialize)]
struct Figure {
    bench: &'static str,
    case: String,
    who: String,
    measure: &'static str,
    value: f64,
    unit: &'static str,
}

/// All figures of a run.
pub(crate) struct Figures {
    machine: Machine,
    figures: Vec<Figure>,
}

impl Figures {
    /// Prints a description of the machine, and returns an empty collection.
    pub(crate) fn new(machine: Machine) -> Self {
        println!(
            "{} cores of {}, Linux {}, {}, load {:.1} per core",
            machine.cores, machine.processor, machine.kernel, machine.server, machine.load
        );
        Figures {
            machine,
            figures: Vec::new(),
        }
    }

    /// Records the values of the contender `who` in one case, each as (measure, value, unit).
    pub(crate) fn add(
        &mut self,
        bench: &'static str,
        case: &str,
        who: &str,
        values: &[(&'static str, f64, &'static str)],
    ) {
        let (case, who) = (case.to_owned(), who.to_owned());
        self.figures
            .extend(values.iter().map(|&(measure, value, unit)| Figure {
                bench,
                case: case.clone(),
                who: who.clone(),
                measure,
                value: rounded(value),
                unit,
            }));
    }

    /// Returns the results as JSON, with one figure per line to keep diffs readable.
    pub(crate) fn to_json(&self) -> String {
        let figures: Vec<String> = self.figures.iter().map(json_line).collect();
        format!(
            "{{\n\"machine\": {},\n\"figures\": [\n{}\n]\n}}\n",
            json_line(&self.machine),
            figures.join(",\n")
        )
    }
}

/// Rounds to three decimal places.
pub(crate) fn rounded(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}

fn json_line(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("strings and numbers are serializable")
}
