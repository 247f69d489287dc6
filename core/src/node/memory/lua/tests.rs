//! The interpreter against what Lua 5.1 and servers do. Each case is what a script gives back.

use super::*;
use crate::node::memory::commands::Commands;
use crate::node::memory::keyspace::Keyspace;

const NOW_MICROS: u64 = 1_790_000_000_123_456;

fn run(text: &str) -> Result<RespValue, String> {
    let program = Box::leak(Box::new(parser::parse(String::leak(text.to_owned()))?));
    let mut commands = Commands {
        rejects_growth: false,
        keys: &mut Keyspace::default(),
        now_micros: NOW_MICROS,
        publish: &mut |client, number| &*client.0 == "a" && number == 7,
    };
    let words: [&[&[u8]]; 2] = [&[b"k", b"l"], &[b"one", b"20", b""]];
    Ok(interpreter::Interpreter::new(program, words, &mut commands).run())
}

/// A reply as one reads it.
fn shown(raw: &RespValue) -> String {
    match raw {
        RespValue::Nil => "nil".to_owned(),
        RespValue::Okay => "OK".to_owned(),
        RespValue::Int(number) => number.to_string(),
        RespValue::Bytes(bytes) => format!("'{}'", String::from_utf8_lossy(bytes)),
        RespValue::List(list) => {
            let list: Vec<_> = list.iter().map(shown).collect();
            format!("{{{}}}", list.join(" "))
        }
        RespValue::Error(code, text) => format!("{code} {text}"),
        RespValue::Other => "?".to_owned(),
    }
}

fn check(cases: &[(&str, &str)]) {
    for (text, expected) in cases {
        let given = run(text).unwrap_or_else(|why| panic!("{text}: {why}"));
        assert_eq!(shown(&given), *expected, "{text}");
    }
}

#[test]
fn operators() {
    check(&[
        ("return 1 + 2 * 3 - 4 / 2", "5"),
        ("return {7 % 3, -7 % 3, 7 % -3, -(2 - 5)}", "{1 2 -2 3}"),
        ("return 'a' .. 1 .. 2.5", "'a12.5'"),
        ("return '10' * '2' + ' 3 '", "23"),
        (
            "return {1 == 1, 1 == '1', 'a' ~= 'b', nil == false}",
            "{1 nil 1 nil}",
        ),
        (
            "return {1 < 2, 'a' < 'b', 'b' <= 'a', 2 >= 2}",
            "{1 1 nil 1}",
        ),
        (
            "return {1 and 2, false and 2, nil or 3, false or false}",
            "{2 nil 3 nil}",
        ),
        ("return not nil and not 0 == false and 'yes'", "'yes'"),
        (
            "return {#'four', #{1, 2, 3}, #KEYS, #ARGV + 1}",
            "{4 3 2 4}",
        ),
        ("return 1 < '2'", "ERR a number compared with a string"),
        ("return 1 + 'x'", "ERR arithmetic on a string"),
        ("return 'a' .. nil", "ERR cannot convert a nil to a string"),
    ]);
}

#[test]
fn variables_and_functions() {
    check(&[
        ("local a, b = 1, 2 a, b = b, a return {a, b}", "{2 1}"),
        // Where each value goes is settled before any is there.
        (
            "local l = {} l[#l + 1], l[#l + 2] = 'a', 'b' return l",
            "{'a' 'b'}",
        ),
        (
            "local i, l = 1, {} i, l[i] = 2, 'a' return {i, l[1]}",
            "{2 'a'}",
        ),
        ("local a = 1 if a then local a = 2 end return a", "1"),
        ("local a = 1 local a = a + 1 return a", "2"),
        (
            "local f = function(a, b) return b, a end return {f(1, 2)}",
            "{2 1}",
        ),
        (
            "local function f() return 1, 2 end return {f(), f()}",
            "{1 1 2}",
        ),
        ("local function f() return 1, 2 end return {(f())}", "{1}"),
        (
            "local function f(...) return select(2, ...) end return {f(1, 2, 3)}",
            "{2 3}",
        ),
        (
            "local function f(a, ...) return {a, ...} end return f(1, 2, 3)",
            "{1 2 3}",
        ),
        (
            "local n = 0 local function f() n = n + 1 end f() f() return n",
            "2",
        ),
        (
            "local function f(n) if n < 2 then return n end return f(n - 1) + f(n - 2) end return f(12)",
            "144",
        ),
        (
            "local a, b, c = (function() return 1, 2 end)() return {a, b, c == nil}",
            "{1 2 1}",
        ),
        ("local a return a == nil", "1"),
    ]);
}

#[test]
fn blocks() {
    check(&[
        ("for i = 1, 3 do if i == 2 then return i end end", "2"),
        (
            "local s = '' for i = 5, 1, -2 do s = s .. i end return s",
            "'531'",
        ),
        (
            "local n = 0 while true do n = n + 1 if n > 4 then break end end return n",
            "5",
        ),
        (
            "local n = 0 for i, x in ipairs({4, 5, nil, 6}) do n = n + i * x end return n",
            "14",
        ),
        (
            "local l = {} for m in string.gmatch('a,b,,c', '[^,]+') do l[#l + 1] = m end return l",
            "{'a' 'b' 'c'}",
        ),
        (
            "if false then return 1 elseif nil then return 2 else return 3 end",
            "3",
        ),
        ("if true then return end return 1", "nil"),
    ]);
}

#[test]
fn replies_of_a_script() {
    check(&[
        (
            "return {1.9, -1.9, true, false, 'x', {}}",
            "{1 -1 1 nil 'x' {}}",
        ),
        ("return {1, 2, nil, 4}", "{1 2}"),
        ("return {err = 'OOM full of it'}", "OOM full of it"),
        (
            "local t = {r = 1, w = 3} return {t.r, t['w'], t.x == nil}",
            "{1 3 1}",
        ),
        (
            "return {KEYS[2], ARGV[1], ARGV[2] + 1, ARGV[9] == nil}",
            "{'l' 'one' 21 1}",
        ),
        ("", "nil"),
    ]);
}

#[test]
fn numbers_as_text() {
    check(&[
        // Lua keeps fourteen digits, a server all of them.
        ("return '' .. 1790000000123456", "'1.7900000001235e+15'"),
        ("return 12345678901234 .. ''", "'12345678901234'"),
        (
            "return string.format('%.0f', 1790000000123456)",
            "'1790000000123456'",
        ),
        (
            "return string.format('%s %s%.0f', 'a', 0.1, 2.5)",
            "'a 0.12'",
        ),
        (
            "redis.call('SET', 'n', 1790000000123456) return redis.call('GET', 'n')",
            "'1790000000123456'",
        ),
        (
            "redis.call('ZADD', 'z', 1.5, 'm') return redis.call('ZSCORE', 'z', 'm')",
            "'1.5'",
        ),
        (
            "return {0.00001 .. '', tonumber('1e100') .. '', -0.5 .. '', 1 / 3 .. ''}",
            "{'1e-05' '1e+100' '-0.5' '0.33333333333333'}",
        ),
        (
            "return {tonumber('12x') == nil, tonumber(' 12 '), tonumber('-1e3'), tonumber('') == nil}",
            "{1 12 -1000 1}",
        ),
        (
            "return {math.max(1, 5, 3), math.min(4, 2), math.ceil(1.2), math.floor(-1.2), math.abs(-3)}",
            "{5 2 2 -2 3}",
        ),
    ]);
}

#[test]
fn texts_and_patterns() {
    check(&[
        (
            "return {string.sub('hello', 2, 3), string.sub('hello', -2), string.sub('abc', 3, 2), string.sub('abc', 0)}",
            "{'el' 'lo' '' 'abc'}",
        ),
        ("return {string.match('c1:7:s', '^[^:]*')}", "{'c1'}"),
        (
            "return {string.match('c1:7:2:s', '^[^:]*:[^:]*:(%d+):')}",
            "{'2'}",
        ),
        (
            "return {string.match('w:12:q1.x:y', '^([uw]):(%d+):(.*)$')}",
            "{'w' '12' 'q1.x:y'}",
        ),
        ("return {string.match('a:w:s', ':(%a):%a$')}", "{'w'}"),
        ("return string.match('abc', '%d') == nil", "1"),
        (
            "return {string.match('?run', '^(%??)(.*)$')}",
            "{'?' 'run'}",
        ),
        ("return {string.match('  x y ', '^%s*(.-)%s*$')}", "{'x y'}"),
        (
            "return {string.match('k=v', '((%w+)=(%w+))')}",
            "{'k=v' 'k' 'v'}",
        ),
        ("return {string.match('f0-9', '^[a-f][%d-]+$')}", "{'f0-9'}"),
        ("return {string.gsub('a,b,c', ',', '--')}", "{'a--b--c' 2}"),
        (
            "return {string.find('a;b;', ';', 3, true), string.find('a;', ';', 3, true) == nil}",
            "{4 1}",
        ),
        (
            "return {string.find('a.b', '.', 1, true), string.find('ab', 'c', 1, true) == nil}",
            "{2 1}",
        ),
        ("return string.lower('NoPerm')", "'noperm'"),
    ]);
}

#[test]
fn commands_and_their_errors() {
    check(&[
        ("return redis.call('GET', 'k') == false", "1"),
        ("return redis.call('SET', 'k', 'v')", "OK"),
        ("return redis.call('SET', 'k', 'v').ok", "'OK'"),
        ("return redis.call('SET', 'k', 'v', 'XX') == false", "1"),
        ("return redis.call('TIME')", "{'1790000000' '123456'}"),
        (
            "return {redis.call('PUBLISH', 'c:a', 'a:7:s'), redis.call('PUBLISH', 'c:b', 'b:7:s')}",
            "{1 0}",
        ),
        (
            "redis.call('ZADD', 'z', 1, 'm') redis.call('GET', 'z') return 1",
            "WRONGTYPE Operation against a key holding the wrong kind of value",
        ),
        (
            "redis.call('ZADD', 'z', 1, 'm') local r = redis.pcall('GET', 'z') return {type(r), string.sub(r.err, 1, 9)}",
            "{'table' 'WRONGTYPE'}",
        ),
        (
            "return redis.call('NOSUCH')",
            "ERR unknown command, or a wrong number of arguments",
        ),
        (
            "return redis.call('GET', nil)",
            "ERR Lua redis lib command arguments must be strings or integers",
        ),
        (
            "local function f(a) return a, 2 end return {pcall(f, 1)}",
            "{1 1 2}",
        ),
        (
            "local function f(a) local b = a.x.y end local function g() f({}) end local ok = pcall(g) return {ok, 5}",
            "{nil 5}",
        ),
    ]);
}

#[test]
fn what_is_not_understood_is_an_error_before_anything_runs() {
    for text in [
        "x = 1",
        "return os.time()",
        "local s = 'a\\n'",
        "repeat until true",
        "for k, v in pairs({}) do end",
        "local function f() return function() end end",
        "return 1 return 2",
        "if true then",
        "return 2 ^ 3",
        "return 0x10",
    ] {
        assert!(run(text).is_err(), "{text}");
    }
}

#[test]
#[ignore = "long: parses every script once for each injected bug"]
fn every_script_can_be_read_with_every_bug() {
    for script in crate::protocol::SCRIPTS {
        program(script, &InjectedBugs::default());
        #[cfg(feature = "testing")]
        for bug in InjectedBug::ALL {
            program(script, &InjectedBugs::one(*bug));
        }
    }
}
