//! Parser of commands: RESP arrays of bulk strings, and inline commands.
//!
//! Parsing is incremental. If a command arrives in several reads, the parser continues where the last read ended. It
//! skips commands that are too large without buffering them, so that the connection stays usable.

use bytes::{Buf as _, Bytes, BytesMut};
use smallvec::SmallVec;
use thiserror::Error;

use super::{
    reply::{Protocol, Reply},
    short_bytes,
    words::split_words,
};

/// Maximum number of arguments of a command.
const ARGUMENTS_MAX: i64 = 1 << 20;
/// If the limit for one argument exceeds 64 MiB, a command may have one argument for each this many bytes of it.
const BYTES_PER_ARGUMENT: usize = 64;
/// Maximum size of an inline command in bytes.
const LINE_BYTES_MAX: usize = 64 * 1024;
/// Maximum size in bytes of an argument that the parser skips because it exceeds `Bounds`. A larger argument is a
/// protocol error, which closes the connection.
const SKIPPED_BYTES_MAX: i64 = 512 << 20;
/// Maximum number of digits of a length.
const NUMBER_BYTES_MAX: usize = 32;
/// Commands up to this size are copied out of the read buffer. Otherwise, a queued command would keep the whole buffer
/// in memory.
const COPIED_BYTES_MAX: usize = 4 * 1024;

/// Limits on the size of a command, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Limit for one argument.
    pub argument_bytes_max: usize,
    /// What determines that limit.
    pub argument_limit: &'static str,
    pub command_bytes_max: usize,
}

/// The arguments of a command. The first one is its name.
#[derive(Clone, Default, Debug)]
pub struct Arguments {
    bytes: Bytes,
    /// The start and end of each argument in `bytes`.
    ranges: SmallVec<(u32, u32), 6>,
}

impl Arguments {
    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Removes all arguments and releases their memory.
    pub fn clear(&mut self) {
        self.bytes = Bytes::new();
        self.ranges.clear();
    }

    /// Removes all arguments, and returns them as a RESP array. Copies only an inline command.
    pub fn take_encoded(&mut self) -> Bytes {
        // In a RESP array, a header precedes the first argument.
        if matches!(self.ranges.first(), Some((0, _))) {
            self.bytes = self.encode();
        }
        self.ranges.clear();
        std::mem::take(&mut self.bytes)
    }

    #[cold]
    fn encode(&self) -> Bytes {
        let mut encoded = BytesMut::new();
        Reply::list(self.bytes_from(0).into_iter()).write(Protocol::Resp2, &mut encoded);
        encoded.freeze()
    }

    /// The inverse of [`Self::take_encoded`].
    pub fn decode(encoded: &[u8]) -> Self {
        let mut parser = Parser::new(Bounds {
            argument_bytes_max: usize::MAX,
            argument_limit: "",
            command_bytes_max: usize::MAX,
        });
        let mut command = Self::default();
        match parser.next(&mut encoded.into(), &mut command) {
            Ok(Parsed::Command) => command,
            _ => Self::default(),
        }
    }

    /// Size of the encoded command in bytes.
    pub const fn size(&self) -> usize {
        self.bytes.len()
    }

    /// The buffer of which all arguments are slices.
    pub fn buffer(&self) -> &[u8] {
        &self.bytes
    }

    /// The argument at this index. Empty if there is none.
    pub fn get(&self, index: usize) -> &[u8] {
        self.ranges.get(index).map_or(&[], |&(begin, end)| {
            &self.bytes[begin as usize..end as usize]
        })
    }

    /// The argument at this index, without copying it. Empty if there is none.
    pub fn bytes(&self, index: usize) -> Bytes {
        self.ranges
            .get(index)
            .map_or_else(Bytes::new, |&(begin, end)| {
                self.bytes.slice(begin as usize..end as usize)
            })
    }

    /// Whether an argument is this word, in any case.
    pub fn is(&self, index: usize, word: &str) -> bool {
        self.get(index).eq_ignore_ascii_case(word.as_bytes())
    }

    /// The arguments from `first` on.
    pub fn from(&self, first: usize) -> impl Iterator<Item = &[u8]> {
        (first..self.len()).map(|index| self.get(index))
    }

    /// The arguments from `first` on, without copying them.
    pub fn bytes_from(&self, first: usize) -> Vec<Bytes> {
        (first..self.len()).map(|index| self.bytes(index)).collect()
    }

    /// Creates a command. The first part is its name.
    pub fn of_parts(parts: &[impl AsRef<[u8]>]) -> Self {
        let size = parts.iter().map(|part| part.as_ref().len()).sum();
        let mut bytes = Vec::with_capacity(size);
        let mut ranges = SmallVec::with_capacity(parts.len());
        for part in parts {
            let begin = offset(bytes.len());
            bytes.extend_from_slice(part.as_ref());
            ranges.push((begin, offset(bytes.len())));
        }
        Self {
            bytes: bytes.into(),
            ranges,
        }
    }
}

/// Converts an offset within a command to `u32`. It always fits, because commands are much smaller than 4 GiB.
fn offset(at: usize) -> u32 {
    u32::try_from(at).unwrap_or(u32::MAX)
}

/// The result of parsing.
#[derive(PartialEq, Eq, Debug)]
pub enum Parsed {
    /// A command is complete.
    Command,
    /// A command was skipped. The client receives this error.
    Rejected(Rejection),
    /// More input is needed.
    Incomplete,
}

/// Why a command was skipped.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Rejection {
    #[error("an argument has {size} bytes: at most {max} are allowed ({cause})")]
    Argument {
        size: usize,
        max: usize,
        cause: &'static str,
    },
    #[error(
        "the command has more than {max} bytes: send fewer keys at a time (server.limits.max_batch_bytes)"
    )]
    Command { max: usize },
    /// No memory was available for a large argument.
    #[error("no memory is available for the command")]
    NoMemory,
}

/// The input violates the protocol, so the start of the next command is unknown. The connection is closed. Except for
/// [`Self::Http`], the last reply is this error.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ProtocolError {
    #[error("Protocol error: invalid multibulk length")]
    Count,
    #[error("Protocol error: invalid bulk length")]
    Length,
    #[error("Protocol error: expected '$', got '{}'", char::from(*.0))]
    ExpectedBulk(u8),
    #[error("Protocol error: too big inline request")]
    LongInline,
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// The input is an HTTP/1 request. A web page could otherwise make a browser send commands to a node
    /// (cross-protocol scripting).
    #[error("this port does not support HTTP/1")]
    Http,
}

/// The next element of the input.
#[derive(Clone, Copy, Debug)]
enum Expected {
    Command,
    /// The length of an argument, or the end of the command.
    Length,
    /// An argument of this length.
    Argument(usize),
    /// The rest of an argument that is skipped, with this number of bytes.
    Skipped(usize),
}

pub struct Parser {
    bounds: Bounds,
    expected: Expected,
    /// Number of bytes of the current command that have been parsed.
    scanned: usize,
    /// Number of arguments of the current command that have not been parsed.
    arguments_left: i64,
    /// Set while the current command is skipped.
    rejection: Option<Rejection>,
}

impl Parser {
    pub const fn new(bounds: Bounds) -> Self {
        Self {
            bounds,
            expected: Expected::Command,
            scanned: 0,
            arguments_left: 0,
            rejection: None,
        }
    }

    /// Removes the next command from `input` and stores it in `command`.
    pub fn next(
        &mut self,
        input: &mut BytesMut,
        command: &mut Arguments,
    ) -> Result<Parsed, ProtocolError> {
        loop {
            match self.expected {
                Expected::Command => match input.first() {
                    None => return Ok(Parsed::Incomplete),
                    Some(b'*') => {
                        let Some((count, scanned)) = number(input, 1, ProtocolError::Count)? else {
                            return Ok(Parsed::Incomplete);
                        };
                        if count > ARGUMENTS_MAX
                            && count as usize > self.bounds.argument_bytes_max / BYTES_PER_ARGUMENT
                        {
                            return Err(ProtocolError::Count);
                        }
                        if count <= 0 {
                            input.advance(scanned);
                            continue;
                        }
                        command.ranges.clear();
                        (self.scanned, self.arguments_left) = (scanned, count);
                        self.expected = Expected::Length;
                    }
                    Some(_) => match inline_command(input)? {
                        None => return Ok(Parsed::Incomplete),
                        Some(words) if words.is_empty() => {}
                        Some(words) => {
                            *command = Arguments::of_parts(&words);
                            return Ok(Parsed::Command);
                        }
                    },
                },
                Expected::Length if self.arguments_left == 0 => {
                    return Ok(self.end_command(input, command));
                }
                Expected::Length => match input.get(self.scanned) {
                    None => return Ok(Parsed::Incomplete),
                    Some(b'$') => {
                        let Some((length, scanned)) =
                            number(input, self.scanned + 1, ProtocolError::Length)?
                        else {
                            return Ok(Parsed::Incomplete);
                        };
                        if !(0..=SKIPPED_BYTES_MAX).contains(&length) {
                            return Err(ProtocolError::Length);
                        }
                        self.begin_argument(
                            usize::try_from(length).unwrap_or_default(),
                            scanned,
                            input,
                        );
                    }
                    Some(byte) => return Err(ProtocolError::ExpectedBulk(*byte)),
                },
                Expected::Argument(length) => {
                    let end = self.scanned + length;
                    if input.len() < end + LINE_END {
                        return Ok(Parsed::Incomplete);
                    }
                    command.ranges.push((offset(self.scanned), offset(end)));
                    self.scanned = end + LINE_END;
                    self.arguments_left -= 1;
                    self.expected = Expected::Length;
                }
                Expected::Skipped(bytes) => {
                    let skipped = bytes.min(input.len());
                    input.advance(skipped);
                    if skipped < bytes {
                        self.expected = Expected::Skipped(bytes - skipped);
                        return Ok(Parsed::Incomplete);
                    }
                    self.arguments_left -= 1;
                    self.expected = Expected::Length;
                }
            }
        }
    }

    /// Number of bytes that the current argument still needs. 0 if none is being buffered.
    pub fn missing(&self, input: &BytesMut) -> usize {
        match self.expected {
            Expected::Argument(length) => {
                (self.scanned + length + LINE_END).saturating_sub(input.len())
            }
            Expected::Command | Expected::Length | Expected::Skipped(_) => 0,
        }
    }

    /// Whether a command has arrived in part.
    pub const fn is_within_command(&self) -> bool {
        !matches!(self.expected, Expected::Command)
    }

    /// Skips the rest of the current command, which then results in `Parsed::Rejected`. Has no effect unless the parser
    /// is waiting for the bytes of an argument.
    pub fn reject(&mut self, reason: Rejection, input: &mut BytesMut) {
        if let Expected::Argument(length) = self.expected {
            self.rejection = Some(reason);
            input.advance(self.scanned);
            self.scanned = 0;
            self.expected = Expected::Skipped(length + LINE_END);
        }
    }

    /// Starts an argument of this length at `scanned`. Skips the command if it is too large.
    fn begin_argument(&mut self, length: usize, scanned: usize, input: &mut BytesMut) {
        let Bounds {
            argument_bytes_max,
            argument_limit,
            command_bytes_max,
        } = self.bounds;
        (self.scanned, self.expected) = (scanned, Expected::Argument(length));
        let reason = if self.rejection.is_some() {
            self.rejection
        } else if length > argument_bytes_max {
            Some(Rejection::Argument {
                size: length,
                max: argument_bytes_max,
                cause: argument_limit,
            })
        } else if scanned + length > command_bytes_max {
            Some(Rejection::Command {
                max: command_bytes_max,
            })
        } else {
            None
        };
        if let Some(reason) = reason {
            self.reject(reason, input);
        }
    }

    /// Completes the current command.
    fn end_command(&mut self, input: &mut BytesMut, command: &mut Arguments) -> Parsed {
        let scanned = std::mem::take(&mut self.scanned);
        self.expected = Expected::Command;
        if let Some(rejection) = self.rejection.take() {
            return Parsed::Rejected(rejection);
        }
        if scanned <= COPIED_BYTES_MAX {
            command.bytes = short_bytes::copy(&input[..scanned]);
            input.advance(scanned);
        } else {
            command.bytes = input.split_to(scanned).freeze();
        }
        Parsed::Command
    }
}

const LINE_END: usize = "\r\n".len();

/// Parses the number in the line that starts at `begin`. Returns it with the offset of the next line, or `None` if the
/// line is incomplete.
fn number(
    input: &[u8],
    begin: usize,
    error: ProtocolError,
) -> Result<Option<(i64, usize)>, ProtocolError> {
    let rest = &input[begin..];
    let (is_negative, digits) = match rest.split_first() {
        Some((b'-', digits)) => (true, digits),
        _ => (false, rest),
    };
    // Leading zeros are invalid.
    if let [b'0', b'0'..=b'9', ..] = digits {
        return Err(error);
    }
    let mut number: i64 = 0;
    for (count, byte) in digits.iter().enumerate() {
        match byte {
            b'0'..=b'9' => {
                let next = number.checked_mul(10);
                let next = next.and_then(|next| next.checked_add(i64::from(byte - b'0')));
                number = next.ok_or(error)?;
            }
            b'\r' if count > 0 => {
                let end = begin + usize::from(is_negative) + count + LINE_END;
                let number = if is_negative { -number } else { number };
                return Ok((input.len() >= end).then_some((number, end)));
            }
            _ => return Err(error),
        }
        if count > NUMBER_BYTES_MAX {
            return Err(error);
        }
    }
    Ok(None)
}

/// Removes an inline command from `input`. `None` if its line is incomplete.
fn inline_command(input: &mut BytesMut) -> Result<Option<Vec<Vec<u8>>>, ProtocolError> {
    let Some(end) = input.iter().position(|byte| *byte == b'\n') else {
        if input.len() > LINE_BYTES_MAX {
            return Err(ProtocolError::LongInline);
        }
        return Ok(None);
    };
    if end > LINE_BYTES_MAX {
        return Err(ProtocolError::LongInline);
    }
    let line = input.split_to(end + 1);
    let line = &line[..end];
    let words = split_words(line.strip_suffix(b"\r").unwrap_or(line))
        .ok_or(ProtocolError::UnbalancedQuotes)?;
    let is_http =
        |word: &Vec<u8>| word.eq_ignore_ascii_case(b"post") || word.eq_ignore_ascii_case(b"host:");
    // A page chooses the method, so that `DEL /key HTTP/1.1` would be both a request line and a command.
    let is_request_line = matches!(&words[..], [_, target, version] if target.starts_with(b"/") && version.starts_with(b"HTTP/1."));
    if is_request_line || words.first().is_some_and(is_http) {
        return Err(ProtocolError::Http);
    }
    Ok(Some(words))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BOUNDS: Bounds = Bounds {
        argument_bytes_max: 40,
        argument_limit: "",
        command_bytes_max: 100,
    };

    type Words = Vec<Vec<u8>>;

    /// Parses input that arrives in these pieces.
    fn parsed(pieces: &[&[u8]]) -> Result<Vec<Result<Words, Rejection>>, ProtocolError> {
        let mut parser = Parser::new(BOUNDS);
        let (mut input, mut command) = (BytesMut::new(), Arguments::default());
        let mut all = Vec::new();
        for piece in pieces {
            input.extend_from_slice(piece);
            loop {
                match parser.next(&mut input, &mut command)? {
                    Parsed::Command => all.push(Ok(command.from(0).map(<[u8]>::to_vec).collect())),
                    Parsed::Rejected(reason) => all.push(Err(reason)),
                    Parsed::Incomplete => break,
                }
            }
        }
        Ok(all)
    }

    fn command(words: &[&str]) -> Result<Words, Rejection> {
        Ok(words.iter().map(|word| word.as_bytes().to_vec()).collect())
    }

    #[test]
    fn commands_are_arrays_or_inline() {
        let all = parsed(&[
            b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*0\r\n*-1\r\n\r\nset  k \"a \\x41\"\r\nPING\n",
        ]);
        let expected = [
            command(&["GET", "k"]),
            command(&["set", "k", "a A"]),
            command(&["PING"]),
        ];
        assert_eq!(all, Ok(expected.to_vec()));
    }

    #[test]
    fn commands_that_are_too_large_are_skipped() {
        let large = format!(
            "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$41\r\n{}\r\nPING\r\n",
            "x".repeat(41)
        );
        let too_large = Rejection::Argument {
            size: 41,
            max: 40,
            cause: "",
        };
        assert_eq!(
            parsed(&[large.as_bytes()]),
            Ok(vec![Err(too_large), command(&["PING"])])
        );
        let part = format!("$40\r\n{}\r\n", "x".repeat(40));
        let many = format!("*4\r\n{part}{part}{part}{part}PING\r\n");
        assert_eq!(
            parsed(&[many.as_bytes()]),
            Ok(vec![
                Err(Rejection::Command { max: 100 }),
                command(&["PING"])
            ])
        );
    }

    #[test]
    fn protocol_errors_are_specific() {
        for (sent, error) in [
            (&b"*x\r\n"[..], ProtocolError::Count),
            (b"*\r\n", ProtocolError::Count),
            (b"*1048577\r\n", ProtocolError::Count),
            (b"*02\r\n", ProtocolError::Count),
            (b"*99999999999999999999\r\n", ProtocolError::Count),
            (b"*1\r\n:1\r\n", ProtocolError::ExpectedBulk(b':')),
            (b"*1\r\n$-1\r\n", ProtocolError::Length),
            (b"*1\r\n$536870913\r\n", ProtocolError::Length),
            (b"set k \"a\r\n", ProtocolError::UnbalancedQuotes),
            (b"POST / HTTP/1.1\r\n", ProtocolError::Http),
            (b"DEL /key HTTP/1.1\r\n", ProtocolError::Http),
            (&[b'x'; LINE_BYTES_MAX + 1], ProtocolError::LongInline),
        ] {
            assert_eq!(parsed(&[sent]), Err(error));
        }
    }

    proptest! {
        #[test]
        fn input_can_be_split_anywhere(
            commands in proptest::collection::vec(
                proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..45), 1..5), 1..6),
            cuts in proptest::collection::vec(any::<prop::sample::Index>(), 0..6),
        ) {
            let mut bytes = Vec::new();
            for command in &commands {
                bytes.extend(format!("*{}\r\n", command.len()).bytes());
                for argument in command {
                    bytes.extend(format!("${}\r\n", argument.len()).bytes());
                    bytes.extend(argument);
                    bytes.extend(b"\r\n");
                }
            }
            let mut cuts: Vec<_> = cuts.iter().map(|cut| cut.index(bytes.len())).collect();
            cuts.extend([0, bytes.len()]);
            cuts.sort_unstable();
            let pieces: Vec<_> = cuts.windows(2).map(|cut| &bytes[cut[0]..cut[1]]).collect();
            let whole = parsed(&[&bytes]);
            prop_assert_eq!(parsed(&pieces), whole.clone());
            let whole = whole.unwrap();
            prop_assert_eq!(whole.len(), commands.len());
            for (parsed, sent) in whole.into_iter().zip(commands) {
                if let Ok(parsed) = parsed {
                    prop_assert_eq!(parsed, sent);
                }
            }
        }

        #[test]
        fn invalid_input_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _parsed = parsed(&[&bytes]);
        }
    }
}
