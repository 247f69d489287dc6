//! Tests that the supervisor detects errors: each scenario in `tests/wrong` must fail with the expected message.

use std::process::Command;

/// The name and the expected failure message of each scenario.
const WRONG: [(&str, &str); 6] = [
    (
        "another_answer",
        "step 2: one is_held: the value should be false, but is true",
    ),
    ("another_error", "step 1: one acquire should fail with"),
    (
        "left_behind",
        "during cleanup: keys remain on the servers: [\"resource\"]",
    ),
    ("over_the_limit", "acquired slot 0 while"),
    ("secret", "the output contains secrets"),
    // The second holder either overlaps with the first, or follows it with an older fencing token.
    ("two_holders", "mutual exclusion failed"),
];

fn scenarios(arguments: &[&str]) -> (bool, String) {
    let run = Command::new(env!("CARGO_BIN_EXE_scenarios"))
        .args([
            "--languages",
            "rust-async",
            "--cases",
            concat!(env!("CARGO_MANIFEST_DIR"), "/tests/wrong"),
        ])
        .args(arguments)
        .output()
        .expect("the supervisor starts");
    let output =
        String::from_utf8_lossy(&run.stdout).into_owned() + &String::from_utf8_lossy(&run.stderr);
    (run.status.success(), output)
}

#[test]
fn each_incorrect_scenario_fails_with_its_expected_message() {
    // The supervisor expects the driver in the same directory as its own executable.
    assert!(std::path::Path::new(env!("CARGO_BIN_EXE_quorlock-driver-rust")).exists());
    let (passed, output) = scenarios(&[]);
    assert!(!passed, "{output}");
    for (name, why) in WRONG {
        let is_reported = output.lines().any(|line| {
            line.starts_with(&format!("FAIL  {name} × rust-async:")) && line.contains(why)
        });
        let two_lines = name == "secret" && output.contains(why);
        assert!(is_reported || two_lines, "{name}: {why} not in\n{output}");
    }
    assert!(
        output.contains(&format!("0 passed, {} failed", WRONG.len())),
        "{output}"
    );
}

#[test]
fn reason_for_a_failure_precedes_the_transcript() {
    let (_, output) = scenarios(&["another_answer"]);
    let mut lines = output.lines().skip_while(|line| !line.starts_with("FAIL"));
    let reason = lines.nth(1).unwrap_or_default();
    assert!(reason.contains("the value should be false"), "{output}");
}

#[test]
fn unknown_language_is_named_in_the_error() {
    let (passed, output) = scenarios(&["--languages", "rust,cobol"]);
    assert!(
        !passed && output.contains("cobol: no such language or player"),
        "{output}"
    );
}
