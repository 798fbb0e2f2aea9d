//! `cjson.decode`

use mlua::{LuaString, Table, Value};

use super::{Settings, check_one, number};
use crate::scripts::lua::{call::Call, failure::Failure, state::VALUE};

pub(super) fn decode(call: &Call<'_>, settings: &mut Settings) -> Result<Value, Failure> {
    check_one(call)?;
    let text = call.text(1)?;
    let text = text.as_bytes();
    if matches!(&*text, [0, _, ..] | [_, 0, ..]) {
        return Err(Failure::at("JSON parser does not support UTF-16 or UTF-32"));
    }
    let end = memchr::memchr(0, &text).unwrap_or(text.len());
    let mut decoder = Decoder {
        call,
        settings,
        text: &text[..end],
        at: 0,
        scratch: Vec::new(),
    };
    call.state.unchecked(call.lua, || decoder.document())
}

/// A token of a JSON document. `name` returns its name for error messages.
#[derive(Debug)]
enum Token {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    Colon,
    Comma,
    End,
    String(LuaString),
    Number(f64),
    Boolean(bool),
    Null,
    Invalid(&'static str),
}

impl Token {
    const fn name(&self) -> &'static str {
        match self {
            Self::ObjectBegin => "T_OBJ_BEGIN",
            Self::ObjectEnd => "T_OBJ_END",
            Self::ArrayBegin => "T_ARR_BEGIN",
            Self::ArrayEnd => "T_ARR_END",
            Self::Colon => "T_COLON",
            Self::Comma => "T_COMMA",
            Self::End => "T_END",
            Self::String(_) => "T_STRING",
            Self::Number(_) => "T_NUMBER",
            Self::Boolean(_) => "T_BOOLEAN",
            Self::Null => "T_NULL",
            Self::Invalid(reason) => reason,
        }
    }
}

/// The table of an array or object whose closing bracket has not been read yet.
enum OpenTable {
    /// An array and its length.
    Array(Table, i64),
    /// An object and the key of the next value.
    Object(Table, LuaString),
}

struct Decoder<'a> {
    call: &'a Call<'a>,
    settings: &'a Settings,
    text: &'a [u8],
    at: usize,
    /// The string that is being decoded.
    scratch: Vec<u8>,
}

impl Decoder<'_> {
    fn document(&mut self) -> Result<Value, Failure> {
        // Holds the unfinished tables, because recursion could overflow the call stack.
        let mut open = Vec::new();
        loop {
            self.call.state.spend(self.call.lua, VALUE)?;
            let token = self.token()?;
            if let Some(value) = self.begin(token, &mut open)?
                && let Some(document) = self.complete(value, &mut open)?
            {
                return match self.token()? {
                    (Token::End, _) => Ok(document),
                    other => Err(unexpected("the end", &other)),
                };
            }
        }
    }

    /// Begins to decode a value, and returns it if it is complete. An array or an object with elements is pushed onto
    /// `open` instead.
    fn begin(
        &mut self,
        token: (Token, usize),
        open: &mut Vec<OpenTable>,
    ) -> Result<Option<Value>, Failure> {
        Ok(Some(match token.0 {
            Token::ObjectBegin => {
                let table = self.open(open)?;
                if !self.takes(b'}') {
                    open.push(OpenTable::Object(table, self.key()?));
                    return Ok(None);
                }
                Value::Table(table)
            }
            Token::ArrayBegin => {
                let table = self.open(open)?;
                if !self.takes(b']') {
                    open.push(OpenTable::Array(table, 0));
                    return Ok(None);
                }
                Value::Table(table)
            }
            Token::String(text) => Value::String(text),
            Token::Number(number) => Value::Number(number),
            Token::Boolean(flag) => Value::Boolean(flag),
            Token::Null => Value::NULL,
            _ => return Err(unexpected("value", &token)),
        }))
    }

    /// Adds a value to the innermost open table, and closes the tables that end after it. Returns the whole document
    /// once no table is open.
    fn complete(
        &mut self,
        mut value: Value,
        open: &mut Vec<OpenTable>,
    ) -> Result<Option<Value>, Failure> {
        while let Some(innermost) = open.pop() {
            match innermost {
                OpenTable::Array(table, length) => {
                    table.raw_set(length + 1, value)?;
                    match self.token()? {
                        (Token::ArrayEnd, _) => value = Value::Table(table),
                        (Token::Comma, _) => {
                            open.push(OpenTable::Array(table, length + 1));
                            return Ok(None);
                        }
                        other => return Err(unexpected("comma or array end", &other)),
                    }
                }
                OpenTable::Object(table, key) => {
                    table.raw_set(key, value)?;
                    match self.token()? {
                        (Token::ObjectEnd, _) => value = Value::Table(table),
                        (Token::Comma, _) => {
                            open.push(OpenTable::Object(table, self.key()?));
                            return Ok(None);
                        }
                        other => return Err(unexpected("comma or object end", &other)),
                    }
                }
            }
        }
        Ok(Some(value))
    }

    /// Creates a table to nest in the tables of `open`. Fails if that would exceed the maximum depth.
    fn open(&self, open: &[OpenTable]) -> Result<Table, Failure> {
        let depth = open.len() + 1;
        if depth > usize::try_from(self.settings.decode_depth_max).unwrap_or_default() {
            let place = self.at;
            let message =
                format!("Found too many nested data structures ({depth}) at character {place}");
            return Err(Failure::at(message));
        }
        Ok(self.call.lua.create_table()?)
    }

    /// The next key of an object, with the colon after it.
    fn key(&mut self) -> Result<LuaString, Failure> {
        let key = match self.token()? {
            (Token::String(key), _) => key,
            other => return Err(unexpected("object key string", &other)),
        };
        match self.token()? {
            (Token::Colon, _) => Ok(key),
            other => Err(unexpected("colon", &other)),
        }
    }

    fn skip_blanks(&mut self) {
        let rest = self.text[self.at..].iter();
        let blanks = rest.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
        self.at += blanks.count();
    }

    /// Skips whitespace, then consumes the next byte if it is `expected`. Returns whether it was.
    fn takes(&mut self, expected: u8) -> bool {
        self.skip_blanks();
        let is_next = self.text.get(self.at) == Some(&expected);
        self.at += usize::from(is_next);
        is_next
    }

    /// The next token and its byte position in the text, counted from 1.
    fn token(&mut self) -> Result<(Token, usize), Failure> {
        self.skip_blanks();
        let begin = self.at;
        let rest = &self.text[begin..];
        let (token, length) = match rest {
            [] => (Token::End, 0),
            [b'{', ..] => (Token::ObjectBegin, 1),
            [b'}', ..] => (Token::ObjectEnd, 1),
            [b'[', ..] => (Token::ArrayBegin, 1),
            [b']', ..] => (Token::ArrayEnd, 1),
            [b':', ..] => (Token::Colon, 1),
            [b',', ..] => (Token::Comma, 1),
            [b'"', ..] => return self.string(),
            [b't', b'r', b'u', b'e', ..] => (Token::Boolean(true), 4),
            [b'f', b'a', b'l', b's', b'e', ..] => (Token::Boolean(false), 5),
            [b'n', b'u', b'l', b'l', ..] => (Token::Null, 4),
            _ => self.number(rest),
        };
        self.at += length;
        Ok((token, begin + 1))
    }

    fn number(&self, text: &[u8]) -> (Token, usize) {
        let decodes_invalid = self.settings.decodes_invalid;
        let (is_number, is_invalid) = (
            matches!(text, [b'-' | b'0'..=b'9', ..]),
            number::is_invalid(text),
        );
        if !(is_number || is_invalid && decodes_invalid) {
            return (Token::Invalid("invalid token"), 0);
        }
        match number::read(text) {
            Some((number, length)) if decodes_invalid || !is_invalid => {
                (Token::Number(number), length)
            }
            _ => (Token::Invalid("invalid number"), 0),
        }
    }

    fn string(&mut self) -> Result<(Token, usize), Failure> {
        let begin = self.at + 1;
        let mut at = begin;
        self.scratch.clear();
        loop {
            let rest = &self.text[at..];
            let plain = memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len());
            self.scratch.extend_from_slice(&rest[..plain]);
            at += plain;
            match self.text[at..] {
                [] => return Ok((Token::Invalid("unexpected end of string"), at + 1)),
                [b'\\', b'u', ..] => match code_point(&self.text[at..]) {
                    Some((character, length)) => {
                        let mut buffer = [0; 4];
                        let encoded = character.encode_utf8(&mut buffer);
                        self.scratch.extend_from_slice(encoded.as_bytes());
                        at += length;
                    }
                    None => return Ok((Token::Invalid("invalid unicode escape code"), at + 1)),
                },
                [b'\\', ..] => match self.text.get(at + 1).copied().and_then(unescaped) {
                    Some(byte) => {
                        self.scratch.push(byte);
                        at += 2;
                    }
                    None => return Ok((Token::Invalid("invalid escape code"), at + 1)),
                },
                _ => break,
            }
        }
        self.at = at + 1;
        self.call.state.spend_on_copy(self.call.lua, at - begin)?;
        let text = self.call.lua.create_string(&self.scratch)?;
        Ok((Token::String(text), begin))
    }
}

fn unexpected(expected: &str, (token, place): &(Token, usize)) -> Failure {
    let found = token.name();
    Failure::at(format!(
        "Expected {expected} but found {found} at character {place}"
    ))
}

const fn unescaped(escape: u8) -> Option<u8> {
    Some(match escape {
        b'"' | b'\\' | b'/' => escape,
        b'b' => 0x08,
        b't' => b'\t',
        b'n' => b'\n',
        b'f' => 0x0c,
        b'r' => b'\r',
        _ => return None,
    })
}

/// The character of `\uXXXX`, or of two of them that are a surrogate pair, and the length of the escape.
fn code_point(text: &[u8]) -> Option<(char, usize)> {
    const LENGTH: usize = 6;
    let unit = |text: &[u8]| {
        let digits = text.strip_prefix(b"\\u")?.get(..4)?;
        let digits = digits.iter().map(|&digit| char::from(digit).to_digit(16));
        digits
            .reduce(|value, digit| Some(value? * 16 + digit?))
            .flatten()
    };
    let first = unit(text)?;
    if let Some(character) = char::from_u32(first) {
        return Some((character, LENGTH));
    }
    let second = unit(&text[LENGTH..])?;
    let pair = [u16::try_from(first).ok()?, u16::try_from(second).ok()?];
    let character = char::decode_utf16(pair).next()?.ok()?;
    Some((character, 2 * LENGTH))
}
