//! Injects one fault after another. No fault violates an assumption of the algorithm.

use std::thread::sleep;
use std::time::Duration;

use quorlock_server_tests::Dice;
use quorlock_test_support::{Flow, Proxy, Server};

use crate::TTL;

/// Injects a random fault, waits, and repairs it. `routes` has one proxy per server for each client. Returns the
/// fault's name.
pub fn inject(servers: &[Server], routes: &[Vec<Proxy>], dice: &mut Dice) -> &'static str {
    let route = &routes[dice.index(routes)];
    let link = &route[dice.index(route)];
    let duration = TTL * (2 + dice.below(12) as u32) / 10;
    let with_flow = |links: &[Proxy], flow| {
        links.iter().for_each(|link| link.requests(flow));
        sleep(duration);
        links.iter().for_each(Proxy::pass);
    };
    match dice.below(7) {
        0 => {
            with_flow(std::slice::from_ref(link), Flow::Hold);
            "stalled link"
        }
        1 => {
            with_flow(route, Flow::Hold);
            "stalled client"
        }
        2 => {
            with_flow(route, Flow::delay_between(Duration::ZERO, TTL / 4));
            "delayed requests"
        }
        // A break can then run between the `PEXPIRE` and the `MGET` of a renewal.
        3 => {
            with_flow(route, Flow::trickle(64, Duration::from_millis(2)));
            "split requests"
        }
        4 => {
            route.iter().for_each(Proxy::cut);
            "killed connections"
        }
        5 => {
            link.hold_replies_then_cut();
            "lost reply"
        }
        _ => {
            // A killed server loses its data. The restart guard needs one server that keeps its data.
            let server = &servers[1 + dice.index(&servers[1..])];
            server.kill();
            sleep(duration);
            server.start_again();
            "node down"
        }
    }
}
