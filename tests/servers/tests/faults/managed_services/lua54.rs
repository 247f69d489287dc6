//! Provides a helper that runs scripts in Lua 5.4, as Dragonfly and Garnet do. Redis and Valkey use Lua 5.1.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use mlua::{Lua, Value, Variadic};
use quorlock_test_support::{Decision, Reply, RespConnection, Rule, Server};

/// The compatibility code that both servers provide for Lua 5.1 scripts.
const PRELUDE: &str = "unpack = table.unpack";

/// Returns a rule that runs scripts in this process, and sends their commands to `server`. The service has one thread,
/// so scripts stay atomic.
pub(crate) fn rule(server: &Server) -> Rule {
    let (addr, scripts) = (
        server.addr(),
        Arc::<Mutex<HashMap<String, String>>>::default(),
    );
    Rule::by_connection(move || {
        let scripts = Arc::clone(&scripts);
        let mut server = None;
        move |command: &[Vec<u8>]| {
            let words: Vec<_> = command
                .iter()
                .map(|word| String::from_utf8_lossy(word))
                .collect();
            let text = match &*words[0].to_uppercase() {
                "EVAL" => {
                    let text = words[1].clone().into_owned();
                    let digest = sha1_smol::Sha1::from(&command[1]).hexdigest();
                    scripts
                        .lock()
                        .expect("no panic")
                        .insert(digest, text.clone());
                    text
                }
                "EVALSHA" => match scripts.lock().expect("no panic").get(&*words[1]) {
                    Some(text) => text.clone(),
                    None => {
                        return Decision::reject("NOSCRIPT No matching script. Please use EVAL.");
                    }
                },
                _ => return Decision::Pass,
            };
            let keys = 3 + words[2].parse::<usize>().expect("a number");
            let server = server.get_or_insert_with(|| RespConnection::tcp(addr).expect("accepts"));
            let reply = run(server, &text, &command[3..keys], &command[keys..]);
            Decision::Answer(reply.unwrap_or_else(|error| {
                Reply::Error(format!("ERR {error}").replace(['\r', '\n'], " "))
            }))
        }
    })
}

fn run(
    server: &mut RespConnection,
    text: &str,
    keys: &[Vec<u8>],
    args: &[Vec<u8>],
) -> mlua::Result<Reply> {
    let lua = Lua::new();
    let list = |words: &[Vec<u8>]| -> mlua::Result<Value> {
        let strings: Vec<_> = words
            .iter()
            .map(|word| lua.create_string(word))
            .collect::<Result<_, _>>()?;
        Ok(Value::Table(lua.create_sequence_from(strings)?))
    };
    lua.globals().set("KEYS", list(keys)?)?;
    lua.globals().set("ARGV", list(args)?)?;
    lua.load(PRELUDE).exec()?;
    let server = &RefCell::new(server);
    lua.scope(|scope| {
        let redis = lua.create_table()?;
        let call = move |lua: &Lua, words| match send_command(server, &words)? {
            Reply::Error(message) => Err(mlua::Error::runtime(message)),
            reply => value(lua, &reply),
        };
        redis.set("call", scope.create_function(call)?)?;
        let pcall = move |lua: &Lua, words| value(lua, &send_command(server, &words)?);
        redis.set("pcall", scope.create_function(pcall)?)?;
        lua.globals().set("redis", redis)?;
        match reply(&lua.load(text).eval()?) {
            // The client would reconnect and retry, which hides the bug. Tests can list the errors.
            reply if has_float(&reply) => Err(mlua::Error::runtime(format!("float in {reply:?}"))),
            reply => Ok(reply),
        }
    })
}

fn has_float(reply: &Reply) -> bool {
    match reply {
        Reply::Array(items) => items.iter().any(has_float),
        other => matches!(other, Reply::Double(_)),
    }
}

fn send_command(
    server: &RefCell<&mut RespConnection>,
    words: &Variadic<Value>,
) -> mlua::Result<Reply> {
    let words: Vec<Vec<u8>> = words.iter().map(word).collect();
    let reply = server.borrow_mut().command(&words);
    reply.map_err(mlua::Error::external)
}

/// Converts a Lua value to a command argument. A whole number has no decimal point, even if it is a float.
fn word(value: &Value) -> Vec<u8> {
    match value {
        Value::String(text) => text.as_bytes().to_vec(),
        Value::Integer(number) => number.to_string().into_bytes(),
        Value::Number(number) => number.to_string().into_bytes(),
        other => panic!("invalid command argument: {other:?}"),
    }
}

fn value(lua: &Lua, reply: &Reply) -> mlua::Result<Value> {
    let table = |field, text: &str| {
        let table = lua.create_table()?;
        table.set(field, text)?;
        Ok(Value::Table(table))
    };
    match reply {
        Reply::Simple(text) => table("ok", text),
        Reply::Error(message) => table("err", message),
        Reply::Int(number) => Ok(Value::Integer(*number)),
        Reply::Bulk(Some(bytes)) => Ok(Value::String(lua.create_string(bytes)?)),
        Reply::Array(items) => {
            let items: Vec<Value> = items
                .iter()
                .map(|item| value(lua, item))
                .collect::<Result<_, _>>()?;
            Ok(Value::Table(lua.create_sequence_from(items)?))
        }
        _ => Ok(Value::Boolean(false)),
    }
}

/// Converts a script's result to a reply. A float stays a float, which the client does not expect from any script.
fn reply(value: &Value) -> Reply {
    match value {
        Value::Boolean(true) => Reply::Int(1),
        Value::Integer(number) => Reply::Int(*number),
        Value::Number(number) => Reply::Double(*number),
        Value::String(text) => Reply::bulk(text.as_bytes().to_vec()),
        Value::Table(table) => {
            let items = table.sequence_values::<Value>();
            Reply::Array(items.map(|item| reply(&item.expect("a value"))).collect())
        }
        _ => Reply::Bulk(None),
    }
}
