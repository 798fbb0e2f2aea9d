//! The patterns of Lua 5.1.
//!
//! This matcher replaces the one in Lua's `string` library. That one can take exponential time, cannot be interrupted,
//! and overflows the stack on long patterns. This one checks the script's time limit and has a maximum recursion depth.
//!
//! In this module, `at` is an index into the text, and `place` is an index into the pattern.

use super::{call::Call, failure::Failure, state::BYTE};

const CAPTURES_MAX: usize = 32;
/// Maximum recursion depth. Each repetition in a pattern adds one level, and each capture up to two.
const DEPTH_MAX: usize = 200;
const ESCAPE: u8 = b'%';

/// What a part of a pattern captures.
#[derive(Clone, Copy)]
pub(super) enum CapturedValue<'a> {
    Text(&'a [u8]),
    /// The index of the next byte, for `()`.
    Position(usize),
}

#[derive(Clone, Copy)]
enum Capture {
    /// The capture begins at this index of the text, and is not closed yet.
    Open(usize),
    Text {
        begin: usize,
        end: usize,
    },
    Position(usize),
}

/// Looks for a pattern in a text.
pub(super) struct Matcher<'a> {
    call: &'a Call<'a>,
    text: &'a [u8],
    pattern: &'a [u8],
    /// The last match.
    matched: &'a [u8],
    captures: [Capture; CAPTURES_MAX],
    /// Number of captures that the current match has opened.
    count: usize,
    depth: usize,
}

/// The end of the match, if there is one.
type MatchEnd = Result<Option<usize>, Failure>;

impl<'a> Matcher<'a> {
    /// A pattern ends at the first NUL.
    pub(super) fn new(call: &'a Call<'a>, text: &'a [u8], pattern: &'a [u8]) -> Self {
        let end = memchr::memchr(0, pattern).unwrap_or(pattern.len());
        Self {
            call,
            text,
            pattern: &pattern[..end],
            matched: &[],
            captures: [Capture::Open(0); CAPTURES_MAX],
            count: 0,
            depth: 0,
        }
    }

    /// The end of a match that begins at `at`.
    pub(super) fn match_at(&mut self, at: usize) -> MatchEnd {
        self.count = 0;
        self.depth = 0;
        let end = self.matches(at, 0)?;
        if let Some(end) = end {
            self.matched = &self.text[at..end];
        }
        Ok(end)
    }

    /// The last match.
    pub(super) const fn matched(&self) -> &'a [u8] {
        self.matched
    }

    /// Number of captures in the last match.
    pub(super) const fn count(&self) -> usize {
        self.count
    }

    /// A capture of the last match. If the pattern has no captures, index 0 returns the whole match.
    pub(super) fn capture(&self, index: usize) -> Result<CapturedValue<'a>, Failure> {
        match self.captures[..self.count].get(index) {
            Some(&Capture::Text { begin, end }) => Ok(CapturedValue::Text(&self.text[begin..end])),
            Some(&Capture::Position(at)) => Ok(CapturedValue::Position(at)),
            Some(Capture::Open(_)) => Err(Failure::at("unfinished capture")),
            None if index == 0 => Ok(CapturedValue::Text(self.matched)),
            None => Err(Failure::at("invalid capture index")),
        }
    }

    /// Counts one step of work towards the next check of the time limit. Call it for each byte, because searches may
    /// take exponential time.
    fn step(&self) -> Result<(), Failure> {
        self.call.state.spend(self.call.lua, BYTE)
    }

    /// Counts one step for each of `bytes` bytes that were read.
    pub(super) fn steps(&self, bytes: usize) -> Result<(), Failure> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let units = bytes.saturating_mul(BYTE);
        self.call.state.spend(self.call.lua, units)
    }

    fn byte(&self, place: usize) -> Option<u8> {
        self.pattern.get(place).copied()
    }

    fn matches(&mut self, at: usize, place: usize) -> MatchEnd {
        if self.depth == DEPTH_MAX {
            return Err(Failure::at("pattern too complex"));
        }
        self.depth += 1;
        let matched = self.matches_items(at, place);
        self.depth -= 1;
        matched
    }

    /// Matches the items of the pattern from `place` on.
    fn matches_items(&mut self, mut at: usize, mut place: usize) -> MatchEnd {
        loop {
            self.step()?;
            match (self.byte(place), self.byte(place + 1)) {
                (None, _) => return Ok(Some(at)),
                (Some(b'('), Some(b')')) => {
                    return self.open(Capture::Position(at), at, place + 2);
                }
                (Some(b'('), _) => return self.open(Capture::Open(at), at, place + 1),
                (Some(b')'), _) => return self.close(at, place + 1),
                (Some(b'$'), None) => return Ok((at == self.text.len()).then_some(at)),
                (Some(ESCAPE), Some(b'b')) => match self.balance(at, place + 2)? {
                    Some(end) => (at, place) = (end, place + 4),
                    None => return Ok(None),
                },
                (Some(ESCAPE), Some(b'f')) => match self.frontier(at, place + 2)? {
                    Some(next) => place = next,
                    None => return Ok(None),
                },
                (Some(ESCAPE), Some(digit @ b'0'..=b'9')) => match self.repeated(at, digit)? {
                    Some(end) => (at, place) = (end, place + 2),
                    None => return Ok(None),
                },
                _ => match self.single(at, place)? {
                    Single::Next(next) => (at, place) = next,
                    Single::Done(matched) => return Ok(matched),
                },
            }
        }
    }

    /// Matches one character class, such as `a`, `%d` or `[a-z]`, with the `?`, `*`, `+` or `-` that may follow it.
    fn single(&mut self, at: usize, place: usize) -> Result<Single, Failure> {
        let end = self.class_end(place)?;
        let is_match = self.is_match(at, place, end);
        Ok(match self.byte(end) {
            Some(b'?') => {
                if is_match && let matched @ Some(_) = self.matches(at + 1, end + 1)? {
                    return Ok(Single::Done(matched));
                }
                Single::Next((at, end + 1))
            }
            Some(b'*') => Single::Done(self.longest(at, place, end)?),
            Some(b'+') if is_match => Single::Done(self.longest(at + 1, place, end)?),
            Some(b'-') => Single::Done(self.shortest(at, place, end)?),
            Some(b'+') => Single::Done(None),
            _ if is_match => Single::Next((at + 1, end)),
            _ => Single::Done(None),
        })
    }

    fn longest(&mut self, at: usize, place: usize, end: usize) -> MatchEnd {
        let mut last = at;
        while self.is_match(last, place, end) {
            self.steps(end - place)?;
            last += 1;
        }
        loop {
            self.step()?;
            if let matched @ Some(_) = self.matches(last, end + 1)? {
                return Ok(matched);
            }
            if last == at {
                return Ok(None);
            }
            last -= 1;
        }
    }

    fn shortest(&mut self, mut at: usize, place: usize, end: usize) -> MatchEnd {
        loop {
            self.steps(end - place)?;
            if let matched @ Some(_) = self.matches(at, end + 1)? {
                return Ok(matched);
            }
            if !self.is_match(at, place, end) {
                return Ok(None);
            }
            at += 1;
        }
    }

    fn open(&mut self, capture: Capture, at: usize, place: usize) -> MatchEnd {
        if self.count == CAPTURES_MAX {
            return Err(Failure::at("too many captures"));
        }
        self.captures[self.count] = capture;
        self.count += 1;
        let matched = self.matches(at, place)?;
        if matched.is_none() {
            self.count -= 1;
        }
        Ok(matched)
    }

    fn close(&mut self, at: usize, place: usize) -> MatchEnd {
        let open = self.captures[..self.count].iter_mut().rev();
        let open = open
            .enumerate()
            .find_map(|(index, capture)| match *capture {
                Capture::Open(begin) => Some((index, begin)),
                Capture::Text { .. } | Capture::Position(_) => None,
            });
        let Some((index, begin)) = open else {
            return Err(Failure::at("invalid pattern capture"));
        };
        let index = self.count - 1 - index;
        self.captures[index] = Capture::Text { begin, end: at };
        let matched = self.matches(at, place)?;
        if matched.is_none() {
            self.captures[index] = Capture::Open(begin);
        }
        Ok(matched)
    }

    /// Matches `%bxy`: a text from an x to the y that balances it, as with nested parentheses.
    fn balance(&self, at: usize, place: usize) -> MatchEnd {
        let (Some(open), Some(close)) = (self.byte(place), self.byte(place + 1)) else {
            return Err(Failure::at("unbalanced pattern"));
        };
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut depth = 1;
        for (offset, &byte) in self.text[at + 1..].iter().enumerate() {
            self.step()?;
            if byte == close {
                depth -= 1;
                if depth == 0 {
                    return Ok(Some(at + offset + 2));
                }
            } else if byte == open {
                depth += 1;
            }
        }
        Ok(None)
    }

    /// `%f[set]`: the previous byte is not in the set, the next one is. Returns the place after the set.
    fn frontier(&self, at: usize, place: usize) -> MatchEnd {
        if self.byte(place) != Some(b'[') {
            return Err(Failure::at("missing '[' after '%f' in pattern"));
        }
        let end = self.class_end(place)?;
        let previous = at.checked_sub(1).map_or(0, |at| self.text[at]);
        let next = self.text.get(at).copied().unwrap_or_default();
        let is_frontier = !self.is_in_set(previous, place, end) && self.is_in_set(next, place, end);
        Ok(is_frontier.then_some(end))
    }

    /// Matches a back reference such as `%1`: the same text as an earlier capture.
    fn repeated(&self, at: usize, digit: u8) -> MatchEnd {
        let index = usize::from(digit).checked_sub(usize::from(b'1'));
        let capture = index.and_then(|index| self.captures[..self.count].get(index));
        match capture {
            Some(&Capture::Text { begin, end }) => {
                self.steps((end - begin).min(self.text.len() - at))?;
                let is_match = self.text[at..].starts_with(&self.text[begin..end]);
                Ok(is_match.then_some(at + end - begin))
            }
            Some(Capture::Position(_)) => Ok(None),
            Some(Capture::Open(_)) | None => Err(Failure::at("invalid capture index")),
        }
    }

    /// The place after the class that begins at `place`.
    fn class_end(&self, place: usize) -> Result<usize, Failure> {
        match self.byte(place) {
            Some(ESCAPE) if self.byte(place + 1).is_none() => {
                Err(Failure::at("malformed pattern (ends with '%')"))
            }
            Some(ESCAPE) => Ok(place + 2),
            Some(b'[') => {
                let end = self.set_end(place + 1)?;
                self.steps(end - place).map(|()| end)
            }
            _ => Ok(place + 1),
        }
    }

    /// Returns the index after the `]` that closes a set. A `]` that is the first byte of the set is a literal.
    fn set_end(&self, mut place: usize) -> Result<usize, Failure> {
        if self.byte(place) == Some(b'^') {
            place += 1;
        }
        loop {
            match self.byte(place) {
                None => return Err(Failure::at("malformed pattern (missing ']')")),
                Some(ESCAPE) if self.byte(place + 1).is_some() => place += 2,
                Some(_) => place += 1,
            }
            if self.byte(place) == Some(b']') {
                return Ok(place + 1);
            }
        }
    }

    /// Whether the text at `at` has a byte of the class.
    fn is_match(&self, at: usize, place: usize, end: usize) -> bool {
        let Some(&byte) = self.text.get(at) else {
            return false;
        };
        match self.pattern[place] {
            b'.' => true,
            ESCAPE => is_in_class(byte, self.pattern[place + 1]),
            b'[' => self.is_in_set(byte, place, end),
            literal => literal == byte,
        }
    }

    /// Whether `byte` is in the set `pattern[place..end]`. This range includes the brackets.
    fn is_in_set(&self, byte: u8, place: usize, end: usize) -> bool {
        let set = &self.pattern[place + 1..end - 1];
        let (mut set, is_listed) = match set {
            [b'^', rest @ ..] => (rest, false),
            _ => (set, true),
        };
        loop {
            let (is_in, rest) = match set {
                [] => return !is_listed,
                [ESCAPE, class, rest @ ..] => (is_in_class(byte, *class), rest),
                [first, b'-', last, rest @ ..] => ((*first..=*last).contains(&byte), rest),
                [literal, rest @ ..] => (*literal == byte, rest),
            };
            if is_in {
                return is_listed;
            }
            set = rest;
        }
    }
}

/// How the match goes on after one class.
enum Single {
    /// Matching continues at these indexes of the text and of the pattern.
    Next((usize, usize)),
    Done(Option<usize>),
}

/// Whether a byte is in a class like `%a`. An upper-case letter is the complement.
fn is_in_class(byte: u8, class: u8) -> bool {
    let is_in = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte.is_ascii_whitespace() || byte == 0x0b,
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    is_in != class.is_ascii_uppercase()
}
