//! Parameters of `/v1/keys/{key}`: `ttl`, `consistency`, `degrade` and `timeout`. `POST` also takes `add`, `append`,
//! `touch` and `initial_ttl`. `GET` also takes `cursor` and `count`. The parameters of fills have the names of their gRPC
//! fields.
//!
//! Unknown parameters and contradictory combinations are rejected, so that a typo does not silently select a default.

use std::time::Duration;

use axum::extract::Query;
use http::{Method, Uri};
use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    clock::Monotonic,
    config::{parse_boolean, parse_duration, parse_timeout},
    coordinator::{Command, Consistency, Degrade, Detail, RequestOptions},
    envelope::Token,
    frontend::{
        ApiError, Invalid, RequestGuard, convert,
        fills::{self, Fill},
    },
    telemetry::Op,
};

/// The parameters of the URL, before parsing.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    ttl: Option<String>,
    consistency: Option<String>,
    degrade: Option<String>,
    timeout: Option<String>,
    add: Option<String>,
    append: Option<String>,
    touch: Option<String>,
    cursor: Option<u64>,
    count: Option<usize>,
    initial_ttl: Option<String>,
    fill: Option<String>,
    token_ttl: Option<String>,
    wait: Option<String>,
    accept_stale: Option<String>,
    fill_token: Option<u64>,
    stale_after: Option<String>,
    keep_stale: Option<String>,
}

impl Parameters {
    /// Rejects a parameter of another method.
    fn check_method(&self, method: &Method) -> Result<(), Invalid> {
        let (get, put, post, delete) = (Method::GET, Method::PUT, Method::POST, Method::DELETE);
        let allowed: [(_, _, &[&Method]); _] = [
            ("ttl", self.ttl.is_some(), &[&put, &post]),
            ("initial_ttl", self.initial_ttl.is_some(), &[&post]),
            ("fill", self.fill.is_some(), &[&get]),
            ("fill_token", self.fill_token.is_some(), &[&put, &delete]),
            ("stale_after", self.stale_after.is_some(), &[&put]),
            ("keep_stale", self.keep_stale.is_some(), &[&delete]),
        ];
        for (name, is_given, methods) in allowed {
            if is_given && !methods.contains(&method) {
                let methods = Vec::from_iter(methods.iter().map(|it| it.as_str())).join(" and ");
                return Err(invalid_parameters(format!(
                    "{name} is only allowed for {methods}"
                )));
            }
        }
        Ok(())
    }
}

/// The change that a `POST` makes to the stored value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PostOperation {
    Add(i64),
    /// Appends the body.
    Append,
    Touch,
}

/// The number of elements on a page, unless `count` is given.
const PAGE_ELEMENTS: usize = 1000;

/// A page of a collection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct PageWanted {
    pub(super) cursor: u64,
    pub(super) count: usize,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) struct KeyParameters {
    /// `Some` for every `POST`, and `None` for other methods.
    pub(super) post_operation: Option<PostOperation>,
    /// Time to live. Zero means that the value does not expire.
    pub(super) ttl: Option<Duration>,
    /// Set if the client asks for a page of a collection.
    pub(super) page: Option<PageWanted>,
    pub(super) initial_ttl: Option<Duration>,
    pub(super) fill: Option<Fill>,
    pub(super) fill_token: Option<Token>,
    pub(super) stale_after: Option<Duration>,
    pub(super) keep_stale: Option<Duration>,
    timeout: Option<Duration>,
    consistency: Consistency,
    degrade: bool,
}

impl KeyParameters {
    pub(super) fn parse(method: &Method, uri: &Uri) -> Result<Self, Invalid> {
        let parameters: Parameters = parse_query(uri)?;
        parameters.check_method(method)?;
        let Parameters {
            initial_ttl,
            fill,
            token_ttl,
            wait,
            accept_stale,
            fill_token,
            stale_after,
            keep_stale,
            ttl,
            consistency,
            degrade,
            timeout,
            add,
            append,
            touch,
            cursor,
            count,
        } = parameters;
        let add = read("add", add, whole_number)?;
        let append = read("append", append, flag)?.unwrap_or(false);
        let touch = read("touch", touch, flag)?.unwrap_or(false);
        let fills = read("fill", fill, flag)?.unwrap_or(false);
        if !fills && (token_ttl.is_some() || wait.is_some() || accept_stale.is_some()) {
            return Err(invalid_parameters(
                "token_ttl, wait and accept_stale need fill",
            ));
        }
        let fill = Fill::new(
            duration("token_ttl", token_ttl)?,
            duration("wait", wait)?,
            read("accept_stale", accept_stale, flag)?.unwrap_or(false),
        )?;
        if fill_token.is_some() && keep_stale.is_some() {
            return Err(invalid_parameters(
                "fill_token and keep_stale exclude each other",
            ));
        }
        let page = (cursor.is_some() || count.is_some()).then(|| PageWanted {
            cursor: cursor.unwrap_or(0),
            count: count.unwrap_or(PAGE_ELEMENTS),
        });
        if page.is_some() && method != Method::GET && method != Method::HEAD {
            return Err(invalid_parameters(
                "cursor and count are only allowed for GET",
            ));
        }
        if count == Some(0) {
            return Err(invalid_parameters(
                "count is 0: a page has at least 1 element",
            ));
        }
        Ok(Self {
            page,
            initial_ttl: duration("initial_ttl", initial_ttl)?,
            fill: fills.then_some(fill),
            fill_token: fill_token.map(fills::token),
            stale_after: duration("stale_after", stale_after)?,
            keep_stale: duration("keep_stale", keep_stale)?,
            post_operation: post_operation(method, add, append, touch)?,
            ttl: read("ttl", ttl, parse_duration)?,
            timeout: read("timeout", timeout, parse_timeout)?,
            consistency: read("consistency", consistency, level)?.unwrap_or(Consistency::Quorum),
            degrade: read("degrade", degrade, parse_boolean)?.unwrap_or(false),
        })
    }

    pub(super) fn options(
        &self,
        command: &Command,
        guard: &RequestGuard,
        arrived: Monotonic,
    ) -> Result<RequestOptions, ApiError> {
        let options = RequestOptions {
            consistency: self.consistency,
            degrade: if self.degrade {
                Degrade::Accept
            } else {
                guard.limits.degrade
            },
            arrived,
            deadline: guard.deadline(arrived, self.timeout)?,
            update_grace_millis: guard.update_grace_millis(self.timeout),
            awaits_outcome: self.timeout.is_none(),
            detail: Detail::ResultOnly,
            accepts_local: guard.limits.accepts_local(),
        };
        match command.op() == Op::Update || self.fill.is_some() {
            true if self.degrade => Err(invalid_parameters(
                "degrade is not allowed for updates and fills: they always need their quorum",
            )
            .into()),
            true if command.op() == Op::Get => Ok(convert::fill_options(options)?),
            true => Ok(convert::update_options(options)?),
            false => Ok(options),
        }
    }
}

fn post_operation(
    method: &Method,
    add: Option<i64>,
    append: bool,
    touch: bool,
) -> Result<Option<PostOperation>, Invalid> {
    let post_operation = match (add, append, touch) {
        (None, false, false) => None,
        (Some(number), false, false) => Some(PostOperation::Add(number)),
        (None, true, false) => Some(PostOperation::Append),
        (None, false, true) => Some(PostOperation::Touch),
        (_, _, _) => {
            return Err(invalid_parameters(
                "add, append and touch exclude each other: only one is allowed",
            ));
        }
    };
    match (method == Method::POST, post_operation) {
        (true, None) => Err(invalid_parameters(
            "POST needs one of add, append and touch",
        )),
        (false, Some(_)) => Err(invalid_parameters(
            "add, append and touch are only allowed for POST",
        )),
        (true, Some(_)) | (false, None) => Ok(post_operation),
    }
}

pub(super) fn parse_query<T: DeserializeOwned>(uri: &Uri) -> Result<T, Invalid> {
    // `Query` would replace invalid bytes, so that a prefix would select other keys.
    if percent_encoding::percent_decode_str(uri.query().unwrap_or_default())
        .decode_utf8()
        .is_err()
    {
        return Err(invalid_parameters(
            "the query is not valid UTF-8 after percent-decoding",
        ));
    }
    let parsed = Query::try_from_uri(uri).map(|Query(it)| it);
    parsed.map_err(|refused| invalid_parameters(refused.body_text()))
}

fn invalid_parameters(reason: impl Into<String>) -> Invalid {
    let reason = reason.into();
    Invalid::Parameters { reason }
}

/// Parses one parameter, in the same format as flags, environment variables and the configuration file.
pub(super) fn read<T>(
    name: &'static str,
    text: Option<String>,
    parse: fn(&str) -> Result<T, String>,
) -> Result<Option<T>, Invalid> {
    text.map(|text| parse(&text))
        .transpose()
        .map_err(|reason| Invalid::Parameter { name, reason })
}

/// Parses a duration that has the limits of a time to live.
fn duration(name: &'static str, text: Option<String>) -> Result<Option<Duration>, Invalid> {
    let duration = read(name, text, parse_duration)?;
    duration
        .map(convert::ttl)
        .transpose()
        .map_err(|it| it.of_field(name))?;
    Ok(duration)
}

fn whole_number(text: &str) -> Result<i64, String> {
    let number = text.trim().parse();
    number.map_err(|_no_number| format!("`{text}`; expected a signed 64-bit integer"))
}

/// Parses a boolean parameter. A parameter without a value, such as `?touch`, means true.
fn flag(text: &str) -> Result<bool, String> {
    if text.is_empty() {
        Ok(true)
    } else {
        parse_boolean(text)
    }
}

fn level(text: &str) -> Result<Consistency, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "one" => Ok(Consistency::One),
        "quorum" => Ok(Consistency::Quorum),
        "all" => Ok(Consistency::All),
        _ => Err(format!("`{text}`; expected one, quorum or all")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_put(query: &str) -> Result<KeyParameters, Invalid> {
        parse(&Method::PUT, query)
    }

    fn parse(method: &Method, query: &str) -> Result<KeyParameters, Invalid> {
        let uri = format!("/v1/keys/k?{query}").parse();
        KeyParameters::parse(method, &uri.expect("a URI"))
    }

    #[test]
    fn parameters_are_understood() {
        let all = parse_put("ttl=1m30s&consistency=ALL&degrade=Yes&timeout=250ms").expect("legal");
        let expected = KeyParameters {
            page: None,
            initial_ttl: None,
            fill: None,
            fill_token: None,
            stale_after: None,
            keep_stale: None,
            post_operation: None,
            ttl: Some(Duration::from_secs(90)),
            timeout: Some(Duration::from_millis(250)),
            consistency: Consistency::All,
            degrade: true,
        };
        assert_eq!(all, expected);
        assert_eq!(
            parse_put("ttl=60").expect("legal").ttl,
            Some(Duration::from_secs(60))
        );
        // A timeout may be longer than the longest time to live.
        let timeout = parse_put("timeout=100years").expect("legal").timeout;
        assert!(timeout > Some(Duration::from_hours(1)));
        assert_eq!(parse_put("ttl=0").expect("legal").ttl, Some(Duration::ZERO));
        assert_eq!(
            parse_put("").expect("legal").consistency,
            Consistency::Quorum
        );
    }

    #[test]
    fn errors_name_the_accepted_values() {
        for (query, field, accepted) in [
            ("ttl=-1", "ttl", "a duration"),
            ("ttl=soon", "ttl", "a duration"),
            ("ttl=11years", "ttl", "at most 10 years"),
            ("timeout=5x", "timeout", "a duration"),
            ("consistency=most", "consistency", "one, quorum or all"),
            ("degrade=maybe", "degrade", "true, yes"),
            ("ttll=60s", "parameters", "unknown field"),
        ] {
            let refused = parse_put(query).expect_err(query);
            assert_eq!(refused.field(), field);
            assert!(refused.to_string().contains(accepted), "{query}: {refused}");
        }
    }

    #[test]
    fn a_post_has_exactly_one_operation() {
        for (query, expected) in [
            ("add=5", PostOperation::Add(5)),
            ("add=-5&ttl=1m", PostOperation::Add(-5)),
            ("append", PostOperation::Append),
            ("touch=yes&append=no", PostOperation::Touch),
        ] {
            let post_operation = parse(&Method::POST, query).expect(query).post_operation;
            assert_eq!(post_operation, Some(expected), "{query}");
        }
        for (method, query, named) in [
            (Method::POST, "", "needs one of add"),
            (Method::POST, "add=1&touch", "only one"),
            (Method::POST, "add=1.5", "64-bit integer"),
            (Method::POST, "add", "64-bit integer"),
            (Method::POST, "append=text", "true, yes"),
            (Method::PUT, "append", "only allowed for POST"),
            (Method::DELETE, "add=1", "only allowed for POST"),
            (Method::DELETE, "ttl=1m", "only allowed for PUT"),
            (Method::GET, "ttl=1m", "only allowed for PUT"),
        ] {
            let refused = parse(&method, query).expect_err(query).to_string();
            assert!(refused.contains(named), "{method} {query}: {refused}");
        }
    }
}
