//! A backtracking matcher for Lua patterns, used by `string.match`, `string.gmatch` and `string.gsub`.
//!
//! It supports anchors, captures, sets, the quantifiers `* + - ?`, and the classes `%a %d %s %w` with their
//! complements.

/// The byte ranges of a match: the whole match first, then each capture.
pub(super) type Captures = Vec<(usize, usize)>;

/// The placeholder for the end of a capture that is not closed yet.
const OPEN: usize = usize::MAX;

/// Returns the first match at or after the offset `from`. A malformed pattern never matches.
pub(super) fn find(text: &[u8], pattern: &[u8], from: usize) -> Option<Captures> {
    let anchored = pattern.strip_prefix(b"^");
    let last = if anchored.is_some() { from } else { text.len() };
    (from..=last).find_map(|start| {
        let mut captures = vec![(start, OPEN)];
        captures[0].1 = match_at(text, start, anchored.unwrap_or(pattern), &mut captures)?;
        Some(captures)
    })
}

/// Returns all non-overlapping matches in order.
pub(super) fn find_all(text: &[u8], pattern: &[u8]) -> Vec<Captures> {
    let (mut all, mut from) = (Vec::new(), 0);
    while let Some(captures) = find(text, pattern, from) {
        let (start, end) = captures[0];
        from = end.max(start + 1);
        all.push(captures);
        if from > text.len() || pattern.starts_with(b"^") {
            break;
        }
    }
    all
}

/// Matches `pattern` at exactly the offset `at`. Returns the offset at which the match ends.
fn match_at(text: &[u8], at: usize, pattern: &[u8], captures: &mut Captures) -> Option<usize> {
    match pattern {
        [] => return Some(at),
        [b'$'] => return (at == text.len()).then_some(at),
        [b'(', rest @ ..] => {
            captures.push((at, OPEN));
            let end = match_at(text, at, rest, captures);
            if end.is_none() {
                captures.pop();
            }
            return end;
        }
        [b')', rest @ ..] => {
            let open = captures.iter().rposition(|(_, end)| *end == OPEN)?;
            captures[open].1 = at;
            let end = match_at(text, at, rest, captures);
            if end.is_none() {
                captures[open].1 = OPEN;
            }
            return end;
        }
        _ => {}
    }
    let length = match pattern {
        [b'%', ..] => 2,
        // A "]" at the start of a set is a member of the set, not its end.
        [b'[', b'^', _, set @ ..] => 4 + set.iter().position(|byte| *byte == b']')?,
        [b'[', _, set @ ..] => 3 + set.iter().position(|byte| *byte == b']')?,
        _ => 1,
    };
    let (class, rest) = pattern.split_at_checked(length)?;
    let (min, max, rest) = match rest {
        [b'*' | b'-', tail @ ..] => (0, usize::MAX, tail),
        [b'+', tail @ ..] => (1, usize::MAX, tail),
        [b'?', tail @ ..] => (0, 1, tail),
        _ => (1, 1, rest),
    };
    let fitting = text[at..].iter().take_while(|byte| fits(**byte, class));
    let mut counts = min..=fitting.take(max).count();
    let mut match_rest = |count| match_at(text, at + count, rest, captures);
    match pattern.get(length) {
        Some(b'-') => counts.find_map(match_rest),
        _ => counts.rev().find_map(&mut match_rest),
    }
}

/// Returns true if `byte` matches a single-character pattern: a literal, `.`, a class or a set.
fn fits(byte: u8, class: &[u8]) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => {
            let fits = match letter.to_ascii_lowercase() {
                b'a' => byte.is_ascii_alphabetic(),
                b'd' => byte.is_ascii_digit(),
                b's' => byte.is_ascii_whitespace() || byte == 0x0b,
                b'w' => byte.is_ascii_alphanumeric(),
                _ => return byte == *letter,
            };
            fits != letter.is_ascii_uppercase()
        }
        [b'[', b'^', set @ .., b']'] => !set_contains(byte, set),
        [b'[', set @ .., b']'] => set_contains(byte, set),
        class => class == [byte],
    }
}

fn set_contains(byte: u8, set: &[u8]) -> bool {
    match set {
        [] => false,
        [b'%', letter, rest @ ..] => fits(byte, &[b'%', *letter]) || set_contains(byte, rest),
        [from, b'-', to, rest @ ..] => (*from..=*to).contains(&byte) || set_contains(byte, rest),
        [one, rest @ ..] => byte == *one || set_contains(byte, rest),
    }
}
