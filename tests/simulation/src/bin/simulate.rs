//! The simulation by hand: many seeds, one seed with its trace, or a world with something broken.

use std::io::{IsTerminal, Write};
use std::process::ExitCode;
use std::time::Instant;

use quorlock::testing::types::InjectedBug;
use quorlock_simulation::campaign::{Campaign, Scenarios, Summary, cores};
use quorlock_simulation::counts::Count;
use quorlock_simulation::plan::{Breakage, Order};
use quorlock_simulation::scenario::Scenario;
use quorlock_simulation::{Outcome, bugs, run};

const USAGE: &str = "\
simulate: runs the engine in a simulated world, each seed a run of its own

  --seeds N        how many seeds (2000)
  --from S         the first seed (0)
  --jobs N         threads (number of cores)
  --mode MODE      messages (default): replaces the nodes, fast;
                   sockets: runs the real connection layer
  --scenario NAME  what every seed draws from (the seed chooses)
  --bug NAME       injects a bug into every client
  --break WHAT     breaks an assumption: data-loss, clock-step, drift,
                   nameless-runs, forgotten-jobs or forgotten-tickets
  --keep-going     prints every violation instead of stopping at the first
  --seed S         runs one seed
  --trace          prints every event of it
  --list           lists scenarios and bugs

Exit code 1 where an oracle objected.";

struct Request {
    campaign: Campaign,
    one: Option<u64>,
    trace: bool,
    keeps_going: bool,
    /// What a replay needs besides the seed.
    extra: String,
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.iter().any(|one| one == "--help" || one == "-h") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    if arguments.iter().any(|one| one == "--list") {
        list();
        return ExitCode::SUCCESS;
    }
    match read(&arguments) {
        Ok(request) => match request.one {
            Some(seed) => one(&request, seed),
            None => many(&request),
        },
        Err(error) => {
            eprintln!("{error}\n\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

fn read(arguments: &[String]) -> Result<Request, String> {
    let mut request = Request {
        campaign: Campaign {
            from: 0,
            seeds: 2000,
            jobs: cores(),
            scenarios: Scenarios::Messages,
            bug: None,
        },
        one: None,
        trace: false,
        keeps_going: false,
        extra: String::new(),
    };
    let mut rest = arguments.iter();
    while let Some(option) = rest.next() {
        if option == "--trace" {
            request.trace = true;
            continue;
        }
        if option == "--keep-going" {
            request.keeps_going = true;
            continue;
        }
        let value = rest
            .next()
            .ok_or_else(|| format!("{option} is unknown or needs a value"))?;
        let number = || {
            value
                .parse::<u64>()
                .map_err(|_| format!("{option} needs a number, got {value}"))
        };
        match option.as_str() {
            "--seeds" => request.campaign.seeds = number()?,
            "--from" => request.campaign.from = number()?,
            "--seed" => request.one = Some(number()?),
            "--jobs" => request.campaign.jobs = usize::try_from(number()?).unwrap_or(1),
            "--mode" => {
                request.campaign.scenarios = match value.as_str() {
                    "messages" => Scenarios::Messages,
                    "sockets" => Scenarios::Sockets,
                    _ => return Err(format!("--mode must be messages or sockets, got {value}")),
                }
            }
            "--scenario" => {
                let found = presets().find(|(name, _)| name == value);
                let (_, scenario) = found.ok_or_else(|| format!("no scenario {value}"))?;
                request.campaign.scenarios = scenario.into();
            }
            "--bug" => {
                let found = InjectedBug::ALL.iter().find(|bug| bug.name() == value);
                let bug = *found.ok_or_else(|| format!("no bug {value}"))?;
                request.campaign.bug = Some(bug);
                if request.extra.is_empty() {
                    request.campaign.scenarios = bugs::scenario_of(bug).into();
                }
            }
            "--break" => {
                let found = Breakage::ALL.iter().find(|one| one.name() == value);
                let breakage = found.ok_or_else(|| format!("cannot break {value}"))?;
                request.campaign.scenarios = breakage.scenario().into();
            }
            _ => return Err(format!("{option} is unknown")),
        }
        if matches!(
            option.as_str(),
            "--mode" | "--scenario" | "--bug" | "--break"
        ) {
            request.extra += &format!(" {option} {value}");
        }
    }
    Ok(request)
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
        // A reader that has seen enough closes the pipe.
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
