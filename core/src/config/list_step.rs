//! One step from a list of nodes to the next: a running client goes no further at a time.

use crate::config::NodeAddress;
use crate::error::{Error, Result};

/// Where each of the `wanted` nodes stands in the `present` list, from which they may differ by `most` nodes: `None` for
/// one that is added.
///
/// A majority of one list and one of the other share a node then. With two nodes between them they need not, and a lock
/// could have two holders.
///
/// # Errors
/// `Config`, naming what would be added and removed, and what may come first.
pub fn map_node_change(
    present: &[NodeAddress],
    wanted: &[NodeAddress],
    most: usize,
) -> Result<Vec<Option<usize>>> {
    let place = |node: &NodeAddress| {
        let mut present = present.iter();
        present.position(|one| one.target.overlaps(&node.target))
    };
    let places: Vec<Option<usize>> = wanted.iter().map(place).collect();
    for (index, (node, place)) in wanted.iter().zip(&places).enumerate() {
        if place.is_some_and(|place| present[place] != *node) {
            let message = "is in use already, with another login or other options in its URL: a running client keeps \
                           those that it began with. Logins that change come from a file or a function";
            return Err(Error::config(format!("nodes[{index}]"), message));
        }
    }
    let is_left = |index: &usize| !places.contains(&Some(*index));
    let removed: Vec<&NodeAddress> = (0..present.len())
        .filter(is_left)
        .map(|index| &present[index])
        .collect();
    let new = wanted
        .iter()
        .zip(&places)
        .filter(|(_, place)| place.is_none());
    let added: Vec<&NodeAddress> = new.map(|(node, _)| node).collect();
    if added.len() + removed.len() <= most {
        return Ok(places);
    }
    let names = |nodes: &[&NodeAddress]| {
        let names: Vec<String> = nodes.iter().map(|node| node.to_string()).collect();
        names.join(" and ")
    };
    let (what, first) = match (&added[..], &removed[..]) {
        ([], [first, ..]) => (
            format!("removes {}", names(&removed)),
            format!("remove {first} alone"),
        ),
        ([first, ..], []) => (
            format!("adds {}", names(&added)),
            format!("add {first} alone"),
        ),
        ([first, ..], _) => (
            format!("adds {} and removes {}", names(&added), names(&removed)),
            format!("add {first} and remove nothing"),
        ),
        // Nothing differs, which was seen above.
        ([], []) => return Ok(places),
    };
    let message = format!(
        "{what}: with more than one node changed at a time, a lock could have two holders. First {first}, and go on once \
         every process has done so"
    );
    Err(Error::config("nodes", message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::parse_nodes;

    fn step(present: &str, wanted: &str) -> Result<Vec<Option<usize>>> {
        let list = |text: &str| parse_nodes([text]).expect("valid");
        map_node_change(&list(present), &list(wanted), 1)
    }

    #[test]
    fn one_node_more_or_less_is_a_step() {
        let three = "redis://a redis://b redis://c";
        let cases = [
            (three, vec![Some(0), Some(1), Some(2)]),
            (
                "redis://c redis://a:6379 redis://b",
                vec![Some(2), Some(0), Some(1)],
            ),
            (
                "redis://a redis://d redis://b redis://c",
                vec![Some(0), None, Some(1), Some(2)],
            ),
            ("redis://c redis://a", vec![Some(2), Some(0)]),
        ];
        for (wanted, places) in cases {
            assert_eq!(step(three, wanted).expect(wanted), places);
        }
    }

    #[test]
    fn whatever_else_is_refused_with_the_step_to_take() {
        let three = "redis://:secret@a redis://b redis://c";
        let cases = [
            (
                "redis://:secret@a redis://b redis://d",
                "adds redis://d:6379 and removes redis://c:6379",
                "First add redis://d:6379 and remove nothing",
            ),
            (
                "redis://c",
                "removes redis://a:6379 and redis://b:6379",
                "First remove redis://a:6379 alone",
            ),
            (
                "redis://:secret@a redis://b redis://c redis://d redis://e",
                "adds redis://d:6379 and redis://e:6379",
                "First add redis://d:6379 alone",
            ),
            (
                "redis://:other@a redis://b redis://c",
                "nodes[0]",
                "another login",
            ),
            (
                "redis://:secret@a redis://b/1 redis://c",
                "nodes[1]",
                "other options",
            ),
        ];
        for (wanted, what, first) in cases {
            let error = step(three, wanted).expect_err(wanted).to_string();
            assert!(error.contains(what) && error.contains(first), "{error}");
            assert!(
                !error.contains("secret") && !error.contains("other@"),
                "{error}"
            );
        }
    }
}
