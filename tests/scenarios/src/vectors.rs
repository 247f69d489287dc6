//! Runs the rows of `tests/vectors` on a driver, to check that every language returns the same results.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::driver::Driver;
use crate::variant::root;

/// An embedded node in the driver's process, so that the vectors test only the binding.
const NODE: &str = "memory://vectors";

/// Runs every row of a file. Returns an error that lists the rows with unexpected results.
pub(crate) fn execute(driver: &Driver, file: &str) -> Result<(), String> {
    let path = root().join("tests/vectors").join(file);
    let text =
        std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    let tables: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    let rows = tables["rows"].as_array().ok_or("no rows")?;
    let mut session = Session {
        driver,
        clients: BTreeSet::new(),
    };
    let (mut wrong, mut skipped) = (Vec::new(), BTreeSet::new());
    for row in rows {
        let case = format!("{file}: {}", row["case"].as_str().unwrap_or_default());
        if driver.variant.cannot.contains(&case) {
            skipped.insert(case);
            continue;
        }
        let done = match file {
            "inputs.json" => session.input(row),
            "tickets.json" => session.ticket(row),
            "names.json" => session.name(row),
            _ => return Err(format!("{file} has no calls")),
        };
        if let Err(difference) = done {
            wrong.push(format!("{case}: {difference}"));
        }
    }
    for client in session.clients {
        driver.ask(
            "close",
            Map::from_iter([
                ("client".to_owned(), client.into()),
                ("limit_ms".to_owned(), json!(1000)),
            ]),
        )?;
    }
    let unused = driver
        .variant
        .cannot
        .iter()
        .filter(|case| case.starts_with(file) && !skipped.contains(*case));
    wrong.extend(unused.map(|case| format!("{case}: there is no such row")));
    if wrong.is_empty() {
        return Ok(());
    }
    Err(format!(
        "{} of {} rows returned an unexpected result:\n  {}",
        wrong.len(),
        rows.len(),
        wrong.join("\n  ")
    ))
}

struct Session<'a> {
    driver: &'a Driver,
    /// Clients that are connected, named by their options.
    clients: BTreeSet<String>,
}

impl Session<'_> {
    fn input(&mut self, row: &Value) -> Result<(), String> {
        let mut fields = row["with"].as_object().cloned().unwrap_or_default();
        let call = row["call"].as_str().unwrap_or_default();
        let held = ["detach", "upgrade", "downgrade"].contains(&call);
        match call {
            "ticket" => {}
            "connect" => {
                fields.insert("client".to_owned(), "refused".into());
            }
            _ => {
                let client = self.client(row.get("client").unwrap_or(&json!({})))?;
                if held {
                    self.acquire(&client, "to hold")?;
                }
                fields.insert("client".to_owned(), client.into());
                fields.insert("guard".to_owned(), "guard".into());
                fields.insert("election".to_owned(), "election".into());
            }
        }
        let reply = self.driver.ask(call, fields)?.result;
        if held {
            self.driver.ask("release", named("guard", "guard"))?;
        }
        expect_error(row, reply)
    }

    fn ticket(&self, row: &Value) -> Result<(), String> {
        let reply = self.driver.ask(
            "ticket",
            named("ticket", row["text"].as_str().unwrap_or_default()),
        )?;
        if row.get("code").is_some() {
            return expect_error(row, reply.result);
        }
        let actual = reply.result.map_err(|error| format!("failed: {error}"))?;
        for field in ["id", "resource", "ttl_ms", "fencing_token"] {
            if actual[field] != row[field] {
                return Err(format!(
                    "{field} should be {}, but is {}",
                    row[field], actual[field]
                ));
            }
        }
        Ok(())
    }

    fn name(&mut self, row: &Value) -> Result<(), String> {
        let client = self.client(&json!({ "key_prefix": row["prefix"] }))?;
        let name = row["name"].as_str().unwrap_or_default();
        if row.get("code").is_some() {
            let reply = self.driver.ask("try_acquire", lock(&client, name))?;
            return expect_error(row, reply.result);
        }
        let guard = self.acquire(&client, name)?;
        self.driver.ask("release", named("guard", "guard"))?;
        if guard["resource"] == row["name"] {
            Ok(())
        } else {
            Err(format!("the guard is for {}", guard["resource"]))
        }
    }

    fn acquire(&self, client: &str, name: &str) -> Result<Value, String> {
        let reply = self.driver.ask("try_acquire", lock(client, name))?;
        let guard = reply.result.map_err(|error| format!("failed: {error}"))?;
        if guard.is_null() {
            Err("another client holds the lock".to_owned())
        } else {
            Ok(guard)
        }
    }

    fn client(&mut self, options: &Value) -> Result<String, String> {
        let name = options.to_string();
        if self.clients.insert(name.clone()) {
            let mut fields = named("client", &name);
            fields.insert("nodes".to_owned(), json!([NODE]));
            fields.insert("options".to_owned(), options.clone());
            let connected = self.driver.ask("connect", fields)?;
            connected
                .result
                .map_err(|error| format!("connect failed: {error}"))?;
        }
        Ok(name)
    }
}

fn expect_error(row: &Value, reply: Result<Value, Value>) -> Result<(), String> {
    match reply {
        Ok(actual) => Err(format!(
            "should fail with {} at {}, but returned {actual}",
            row["code"], row["field"]
        )),
        Err(error) if error["code"] == row["code"] && error["field"] == row["field"] => Ok(()),
        Err(error) => Err(format!(
            "should fail with {} at {}, but failed with {error}",
            row["code"], row["field"]
        )),
    }
}

fn lock(client: &str, resource: &str) -> Map<String, Value> {
    let mut fields = named("client", client);
    fields.insert("resource".to_owned(), resource.into());
    fields.insert("guard".to_owned(), "guard".into());
    fields
}

fn named(field: &str, value: &str) -> Map<String, Value> {
    Map::from_iter([(field.to_owned(), value.into())])
}
