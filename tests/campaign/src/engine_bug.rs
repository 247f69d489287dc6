//! Injects one of the engine's bugs into a client of real servers.

use std::sync::Arc;

use quorlock::Client;
use quorlock::testing::config::NodeAddress;
use quorlock::testing::node::{Node, RedisNode, RedisSettings};
use quorlock::testing::types::{InjectedBug, InjectedBugs, wake_channel};
use quorlock::testing::{Parts, nodes_of};

/// Returns a new client that has `bug`, and the options and standalone servers of `template`.
pub fn client_with(bug: InjectedBug, template: &Client) -> Client {
    let nodes = nodes_of(template).expect("an open client");
    let (env, addresses) = (Arc::clone(&nodes.env), nodes.addresses.clone());
    Client::from_parts(Parts {
        settings: env.settings.clone(),
        more: None,
        clock: Arc::clone(&env.clock),
        entropy: Arc::clone(&env.entropy),
        spawner: Arc::clone(&env.spawner),
        bugs: InjectedBugs::one(bug),
        nodes: Box::new(move |id, wake| {
            let settings = &env.settings;
            let redis = RedisSettings {
                connect_timeout: settings.connect_timeout,
                stall_after: settings.stall_timeout(settings.ttl),
                tls: settings.tls(),
                sources: settings.sources.clone(),
                wake_channel: wake_channel(&settings.key_prefix, &id.0),
                key_prefix: settings.key_prefix.clone(),
                plain_claims: true,
                restart_guard: env.markers.clone(),
                shard: None,
                entropy: Arc::clone(&env.entropy),
                bugs: InjectedBugs::one(bug),
                network: None,
            };
            let connect = |address: NodeAddress| -> Arc<dyn Node> {
                let (node, driver) = RedisNode::new(address, redis.clone(), wake.clone());
                env.spawner.spawn(Box::pin(driver));
                Arc::new(node)
            };
            addresses.into_iter().map(connect).collect()
        }),
    })
}
