//! What is to be done about nodes that were found without their data, from what is seen of all nodes.

use std::sync::Arc;

use crate::node::{ConnectionState, VoteStatus};
use crate::protocol::{Marker, MarkerOp, MarkerState};
use crate::types::Ttl;

/// One node as the warden sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NodeView {
    /// A connection is being made.
    Connecting,
    /// Out of reach.
    Unreachable,
    /// It votes without a marker.
    Unguarded,
    /// Its marker could not be read.
    Unreadable,
    /// Its marker.
    Marked(Arc<Marker>),
}

/// What the warden wants of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MarkerRequest {
    pub(super) node: usize,
    pub(super) op: MarkerOp,
    pub(super) ttl_max: Ttl,
}

/// What is to be done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    /// Nothing.
    Idle,
    /// All nodes are blank: see whether they still are, and open them.
    Bootstrap,
    /// This.
    Send(Vec<MarkerRequest>),
}

/// What the decision depends on besides the nodes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Policy {
    pub(super) quorum: usize,
    /// How many blank nodes make a new cluster: all.
    pub(super) blank_needed: usize,
    /// Whether a new cluster may begin without waiting.
    pub(super) assume_fresh: bool,
    /// True where this client has seen the cluster in use.
    pub(super) in_use: bool,
    /// The longest ttl this client uses.
    pub(super) ttl_max: Ttl,
    /// The longest ttl of the others is left out.
    pub(super) own_ttl_only: bool,
}

/// What is to be done, given what is seen of all nodes.
pub(super) fn decide(views: &[NodeView], rules: Policy) -> Decision {
    let markers = || {
        views
            .iter()
            .enumerate()
            .filter_map(|(node, view)| match view {
                NodeView::Marked(marker) => Some((node, marker)),
                _ => None,
            })
    };
    let is_blank = |view: &NodeView| match view {
        NodeView::Marked(marker) => marker.state.is_blank(),
        NodeView::Unguarded => true,
        NodeView::Connecting | NodeView::Unreachable | NodeView::Unreadable => false,
    };
    let in_use = rules.in_use || markers().any(|(_, marker)| !marker.state.is_blank());
    let blank = views.iter().filter(|view| is_blank(view)).count();
    if rules.assume_fresh
        && !rules.in_use
        && blank >= rules.blank_needed
        && markers().any(|(_, marker)| marker.state.is_blank())
    {
        return Decision::Bootstrap;
    }
    let longest = markers()
        .map(|(_, marker)| marker.ttl_max_ms)
        .max()
        .unwrap_or(0);
    let longest = if rules.own_ttl_only { 0 } else { longest };
    let ttl_max = Ttl::from_millis(longest).map_or(rules.ttl_max, |ttl| ttl.max(rules.ttl_max));
    let heard = markers().count();
    let all_asked = !views.contains(&NodeView::Connecting) && heard >= rules.quorum;
    let begun: Vec<&Marker> = markers()
        .map(|(_, marker)| &**marker)
        .filter(|marker| marker.state == MarkerState::Open && !marker.opened_with.is_empty())
        .collect();
    let request = |(node, marker): (usize, &Arc<Marker>)| {
        let id = marker.id.clone();
        let not_voting = MarkerOp::NotVoting {
            id: id.clone(),
            in_use,
        };
        let with = begun.iter().find(|other| other.opened_with.contains(&id));
        let word = match (marker.state, with) {
            // The cluster began without it, because whoever opened the others was stopped.
            (MarkerState::New | MarkerState::Blank, Some(other)) if rules.assume_fresh => {
                MarkerOp::Open {
                    id,
                    with: other.opened_with.clone(),
                }
            }
            (MarkerState::New | MarkerState::Lost, _) if all_asked => not_voting,
            (MarkerState::Blank, _) if in_use => not_voting,
            // A node that votes is told by those who use a ttl, and forgets it after them.
            (MarkerState::Open, _) => return None,
            _ if marker.ttl_max_ms < ttl_max.as_millis() => MarkerOp::Refresh,
            _ => return None,
        };
        Some(MarkerRequest {
            node,
            op: word,
            ttl_max,
        })
    };
    let requests: Vec<MarkerRequest> = markers().filter_map(request).collect();
    if requests.is_empty() {
        Decision::Idle
    } else {
        Decision::Send(requests)
    }
}

/// One node, by the state of the way to it.
pub(super) fn view(link: &ConnectionState) -> NodeView {
    match link {
        ConnectionState::Connecting => NodeView::Connecting,
        ConnectionState::Down(_) => NodeView::Unreachable,
        ConnectionState::Up {
            vote_status: standing,
            ..
        } => match standing {
            VoteStatus::Unguarded | VoteStatus::MarkerDenied => NodeView::Unguarded,
            VoteStatus::MarkerUnreadable(_) => NodeView::Unreadable,
            VoteStatus::Marked(marker) => NodeView::Marked(Arc::clone(marker)),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use MarkerState::{Blank, Lost, New, NotVoting, Open};

    fn marked(id: &str, state: MarkerState, ttl_max_ms: u64, with: &[&str]) -> NodeView {
        NodeView::Marked(Arc::new(Marker {
            state,
            id: id.to_owned(),
            left_ms: 1,
            ttl_max_ms,
            recorded_ttl_ms: ttl_max_ms,
            opened_with: with.iter().map(|id| (*id).to_owned()).collect(),
            run: None,
            runs_alternate: false,
        }))
    }

    fn rules() -> Policy {
        Policy {
            quorum: 2,
            blank_needed: 3,
            assume_fresh: true,
            in_use: false,
            ttl_max: Ttl::MIN,
            own_ttl_only: false,
        }
    }

    fn requests(views: &[NodeView], rules: Policy) -> Vec<(usize, MarkerOp, u64)> {
        match decide(views, rules) {
            Decision::Send(requests) => requests
                .into_iter()
                .map(|request| (request.node, request.op, request.ttl_max.as_millis()))
                .collect(),
            Decision::Idle => Vec::new(),
            Decision::Bootstrap => panic!("a new cluster"),
        }
    }

    fn not_voting(id: &str, in_use: bool) -> MarkerOp {
        MarkerOp::NotVoting {
            id: id.to_owned(),
            in_use,
        }
    }

    #[test]
    fn a_cluster_is_new_only_where_all_nodes_are_blank() {
        let new = |id| marked(id, New, 10, &[]);
        let all = [new("a"), marked("b", Blank, 10, &[]), new("c")];
        assert_eq!(decide(&all, rules()), Decision::Bootstrap);
        let seen = Policy {
            in_use: true,
            ..rules()
        };
        assert_eq!(requests(&all, seen).len(), 3, "this client remembers");
        let waits = Policy {
            assume_fresh: false,
            ..rules()
        };
        assert_eq!(requests(&all, waits)[0], (0, not_voting("a", false), 10));
        // One is missing: the others wait for a ttl, and stay blank.
        let two = [new("a"), new("b"), NodeView::Unreachable];
        let expected = [
            (0, not_voting("a", false), 10),
            (1, not_voting("b", false), 10),
        ];
        assert_eq!(requests(&two, rules()), expected);
        let two = [new("a"), new("b"), NodeView::Connecting];
        assert_eq!(decide(&two, rules()), Decision::Idle, "it may still come");
        let one = [new("a"), NodeView::Unreachable, NodeView::Unreachable];
        assert_eq!(
            decide(&one, rules()),
            Decision::Idle,
            "nobody is there to ask"
        );
    }

    #[test]
    fn a_node_that_lost_its_data_waits_for_the_longest_ttl_of_all() {
        for state in [New, Lost] {
            let views = [
                marked("a", state, 10, &[]),
                marked("b", Open, 70, &[]),
                marked("c", Open, 20, &[]),
            ];
            // The others are not told: they would tell it one another for ever.
            assert_eq!(requests(&views, rules()), [(0, not_voting("a", true), 70)]);
        }
        let views = [
            marked("a", Blank, 70, &[]),
            marked("b", NotVoting, 70, &[]),
            NodeView::Unreachable,
        ];
        assert_eq!(requests(&views, rules()), [(0, not_voting("a", true), 70)]);
    }

    #[test]
    fn whoever_opens_a_new_cluster_may_be_stopped_half_way() {
        let with = ["a", "b", "c"];
        let views = [
            marked("a", Open, 10, &with),
            marked("b", New, 10, &[]),
            marked("x", New, 10, &[]),
        ];
        let open = MarkerOp::Open {
            id: "b".to_owned(),
            with: with.map(str::to_owned).to_vec(),
        };
        // The third has lost its data since.
        let expected = [(1, open, 10), (2, not_voting("x", true), 10)];
        assert_eq!(requests(&views, rules()), expected);
    }
}
