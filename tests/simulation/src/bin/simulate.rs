//! The simulation's command line. It runs many seeds, traces one seed, or injects a bug or a broken assumption.

use std::io::{IsTerminal, Write};
use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use quorlock::testing::types::InjectedBug;
use quorlock_simulation::campaign::{Campaign, Scenarios, Summary, cores};
use quorlock_simulation::counts::Count;
use quorlock_simulation::plan::{Breakage, Order};
use quorlock_simulation::scenario::Scenario;
use quorlock_simulation::{Outcome, bugs, run};

/// Runs the engine in a simulated world, once for each seed. Exits with 1 if an oracle reports a violation.
#[derive(Parser)]
#[command(name = "simulate", args_override_self = true)]
struct Arguments {
    /// Number of seeds
    #[arg(long, default_value_t = 2000)]
    seeds: u64,
    /// First seed
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Number of threads
    #[arg(long, default_value_t = cores())]
    jobs: usize,
    /// `messages` (default) replaces the nodes and is fast. `sockets` runs the real connection layer
    #[arg(long, value_parser = ["messages", "sockets"])]
    mode: Option<String>,
    /// Use this scenario and its mode for every seed
    #[arg(long)]
    scenario: Option<String>,
    /// Inject this bug into every client
    #[arg(long)]
    bug: Option<String>,
    /// Break this assumption
    #[arg(long = "break", conflicts_with = "scenario", value_parser = Breakage::ALL.iter().map(|one| one.name()).collect::<Vec<_>>())]
    breakage: Option<String>,
    /// Print every violation instead of stopping at the first
    #[arg(long)]
    keep_going: bool,
    /// Run only this seed
    #[arg(long)]
    seed: Option<u64>,
    /// Print every event of --seed
    #[arg(long)]
    trace: bool,
    /// List the scenarios and bugs
    #[arg(long)]
    list: bool,
}

struct Request {
    campaign: Campaign,
    one: Option<u64>,
    trace: bool,
    keeps_going: bool,
    /// The flags that a replay needs in addition to the seed.
    extra: String,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.list {
        list();
        return ExitCode::SUCCESS;
    }
    match read(&arguments) {
        Ok(request) => match request.one {
            Some(seed) => one(&request, seed),
            None => many(&request),
        },
        Err(error) => {
            eprintln!("{error}. --list shows the valid names.");
            ExitCode::from(2)
        }
    }
}

fn read(arguments: &Arguments) -> Result<Request, String> {
    let (mut scenarios, mut bug, mut extra) = (Scenarios::Messages, None, String::new());
    // Each of these options overrides the scenarios that the previous options selected.
    if let Some(name) = &arguments.bug {
        let found = InjectedBug::ALL.iter().find(|bug| bug.name() == name);
        let found = *found.ok_or_else(|| format!("unknown bug {name}"))?;
        (scenarios, bug) = (bugs::scenario_of(found).into(), Some(found));
        extra += &format!(" --bug {name}");
    }
    if let Some(mode) = &arguments.mode {
        scenarios = match mode.as_str() {
            "sockets" => Scenarios::Sockets,
            _ => Scenarios::Messages,
        };
        extra += &format!(" --mode {mode}");
    }
    if let Some(name) = &arguments.scenario {
        let found = presets().find(|(preset, _)| preset == name);
        let (_, scenario) = found.ok_or_else(|| format!("unknown scenario {name}"))?;
        scenarios = scenario.into();
        extra += &format!(" --scenario {name}");
    }
    if let Some(name) = &arguments.breakage {
        let found = Breakage::ALL.iter().find(|one| one.name() == name);
        scenarios = found.expect("clap validated the name").scenario().into();
        extra += &format!(" --break {name}");
    }
    Ok(Request {
        campaign: Campaign {
            from: arguments.from,
            seeds: arguments.seeds,
            jobs: arguments.jobs,
            scenarios,
            bug,
        },
        one: arguments.seed,
        trace: arguments.trace,
        keeps_going: arguments.keep_going,
        extra,
    })
}

fn presets() -> impl Iterator<Item = (&'static str, Scenario)> {
    Scenario::all()
        .into_iter()
        .chain(Scenario::all_over_sockets())
}

fn list() {
    println!("scenarios:");
    for (name, _) in presets() {
        println!("  {name}");
    }
    println!("bugs:");
    for bug in InjectedBug::ALL {
        println!("  {}", bug.name());
    }
}

fn one(request: &Request, seed: u64) -> ExitCode {
    let order = Order {
        verbose: request.trace,
        ..request.campaign.order(seed)
    };
    let outcome = run(&order);
    let mut out = std::io::stdout().lock();
    for line in &outcome.lines {
        // A reader such as `head` may close the pipe early.
        if writeln!(out, "{line}").is_err() {
            break;
        }
    }
    drop(out);
    println!(
        "seed {seed}: {} events, hash {:016x}",
        outcome.events, outcome.hash
    );
    report(&outcome, request)
}

fn many(request: &Request) -> ExitCode {
    let began = Instant::now();
    let seeds = request.campaign.seeds;
    let shows_progress = std::io::stderr().is_terminal();
    let progress = |runs: u64| {
        if shows_progress && runs.is_multiple_of(100) {
            eprint!("\r{runs} of {seeds} seeds");
        }
    };
    let summary = request.campaign.run_while(&progress, &|outcome| {
        if let Some(violation) = outcome.violation.as_ref().filter(|_| request.keeps_going) {
            println!("seed {}: {violation}", outcome.seed);
        }
        request.keeps_going
    });
    if shows_progress {
        eprintln!("\r{} of {seeds} seeds", summary.runs);
    }
    table(&summary, began);
    match &summary.caught {
        Some(outcome) => report(outcome, request),
        None => {
            println!("no oracle objected");
            ExitCode::SUCCESS
        }
    }
}

fn table(summary: &Summary, began: Instant) {
    for (count, name) in Count::ALL {
        println!("{:>12}  {name}", summary.counts.of(*count));
    }
    let seconds = began.elapsed().as_secs_f64();
    println!(
        "{} seeds in {seconds:.1} s, {:.0} per second",
        summary.runs,
        summary.runs as f64 / seconds
    );
}

fn report(outcome: &Outcome, request: &Request) -> ExitCode {
    let Some(violation) = &outcome.violation else {
        return ExitCode::SUCCESS;
    };
    println!("seed {}: {violation}", outcome.seed);
    println!(
        "replay: cargo run --release -p quorlock-simulation --bin simulate -- --seed {}{} --trace",
        outcome.seed, request.extra
    );
    ExitCode::FAILURE
}
