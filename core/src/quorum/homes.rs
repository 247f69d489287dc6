//! Which node keeps the queue of a resource.
//!
//! Rendezvous hashing (Thaler and Ravishankar, 1996): every node has a score for every resource, and the highest
//! is its home. Clients agree however they order their nodes, and a node more or less moves few resources.

use crate::types::fnv_1a;

/// What the nodes' scores are made of.
pub struct NodeRanking(Vec<u64>);

impl NodeRanking {
    /// For nodes at these addresses.
    pub fn new<'a>(addresses: impl IntoIterator<Item = &'a str>) -> Self {
        NodeRanking(addresses.into_iter().map(fnv_1a).collect())
    }

    /// The first node by score that is `able`, for the resource with this hash.
    pub fn first(&self, hash: u64, able: impl Fn(usize) -> bool) -> Option<usize> {
        self.ranked(hash).find(|node| able(*node))
    }

    /// Returns all nodes by descending score for the resource with this hash.
    pub fn ranked(&self, hash: u64) -> impl Iterator<Item = usize> {
        let mut passed = None;
        std::iter::from_fn(move || {
            let scores = self.0.iter().enumerate();
            let scores = scores.map(|(node, seat)| (score(hash ^ seat), node));
            let best = scores
                .filter(|one| passed.is_none_or(|passed| *one < passed))
                .max()?;
            passed = Some(best);
            Some(best.1)
        })
    }
}

/// The last steps of SplitMix64 (Steele, Lea and Flood, 2014): neighbours end up far apart.
const fn score(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [&str; 4] = [
        "redis://a:6379",
        "redis://b:6379",
        "redis://c:6379",
        "redis://d:6379",
    ];

    fn home(nodes: &[&'static str], hash: u64) -> &'static str {
        let home = NodeRanking::new(nodes.iter().copied()).first(hash, |_| true);
        nodes[home.expect("somebody")]
    }

    #[test]
    fn the_order_of_the_nodes_does_not_matter() {
        for name in 0..1000 {
            let hash = fnv_1a(&format!("invoice:{name}"));
            let [a, b, c, _] = NODES;
            assert_eq!(home(&[a, b, c], hash), home(&[c, a, b], hash));
        }
    }

    #[test]
    fn one_more_node_takes_its_share_and_moves_nothing_else() {
        let (mut moved, mut each) = (0, [0; 3]);
        for name in 0..4000 {
            let hash = fnv_1a(&format!("invoice:{name}"));
            let (before, after) = (home(&NODES[..3], hash), home(&NODES, hash));
            assert!(after == before || after == NODES[3]);
            moved += usize::from(after != before);
            each[NODES
                .iter()
                .position(|node| *node == before)
                .expect("known")] += 1;
        }
        assert!((900..1100).contains(&moved), "{moved} of 4000");
        assert!(
            each.iter().all(|share| (1233..1433).contains(share)),
            "{each:?}"
        );
    }

    #[test]
    fn the_next_by_score_stands_in() {
        let homes = NodeRanking::new(NODES);
        let first = homes.first(7, |_| true).expect("somebody");
        let second = homes.first(7, |node| node != first).expect("somebody");
        assert_ne!(first, second);
        assert_eq!(homes.first(7, |node| node == second), Some(second));
        assert_eq!(homes.first(7, |_| false), None);
    }
}
