//! Parses CLIENT LIST, CLIENT INFO, CLIENT KILL and CLIENT SETINFO.

use std::time::Duration;

use super::{
    command::{ClientKind, Filter, LABEL_BYTES_MAX, MonitoringCommand},
    row::ParseResult,
};
use crate::wire::{
    fault::{Fault, lossy_text},
    numbers::integer,
    parser::Arguments,
    subcommand::{Subcommand, lower},
};

/// Parses the subcommands INFO, KILL, LIST and SETINFO of CLIENT.
pub(crate) fn parse(part: &Subcommand<'_>, command: &Arguments) -> ParseResult {
    let parsed = match part.name.as_str() {
        "info" => part.check(2).map(|()| MonitoringCommand::OwnClient),
        "kill" => part.check(-3).and_then(|()| parse_kill(command)),
        "list" => parse_list(command).map(MonitoringCommand::Clients),
        "setinfo" => part.check(4).and_then(|()| parse_library(command)),
        _ => Err(part.unknown()),
    };
    parsed.map(Into::into)
}

/// `CLIENT LIST [TYPE type | ID id [id ...]]`
fn parse_list(command: &Arguments) -> Result<Filter, Fault> {
    let mut filter = Filter::default();
    match (lower(command.get(2)).as_str(), command.len()) {
        (_, 2) => {}
        ("type", 4) => filter.kind = Some(parse_kind(command.get(3))?),
        ("id", 4..) => {
            let ids: Result<_, _> = command.from(3).map(integer).collect();
            filter.ids = Some(ids.map_err(|_| Fault::Other("ERR Invalid client ID"))?);
        }
        _ => return Err(Fault::Syntax),
    }
    Ok(filter)
}

/// `CLIENT KILL address` or `CLIENT KILL filter value [filter value ...]`
fn parse_kill(command: &Arguments) -> Result<MonitoringCommand, Fault> {
    let mut filter = Filter::default();
    if command.len() == 3 {
        filter.address = Some(lossy_text(command.get(2)));
        return Ok(MonitoringCommand::KillAddress(filter));
    }
    if !command.len().is_multiple_of(2) {
        return Err(Fault::Syntax);
    }
    filter.skips_caller = true;
    for place in (2..command.len()).step_by(2) {
        let value = command.get(place + 1);
        let positive = |error| {
            integer(value)
                .ok()
                .filter(|it| *it > 0)
                .ok_or(Fault::Other(error))
        };
        match (lower(command.get(place)).as_str(), lower(value).as_str()) {
            ("id", _) => {
                filter.ids = Some([positive("ERR client-id should be greater than 0")?].into())
            }
            ("type", _) => filter.kind = Some(parse_kind(value)?),
            ("addr", _) => filter.address = Some(lossy_text(value)),
            ("laddr", _) => filter.local_address = Some(lossy_text(value)),
            ("user", _) => filter.user = Some(lossy_text(value)),
            ("maxage", _) => {
                let seconds = positive("ERR maxage should be greater than 0")?;
                filter.age_min = Duration::from_secs(seconds.cast_unsigned());
            }
            ("skipme", "yes") => filter.skips_caller = true,
            ("skipme", "no") => filter.skips_caller = false,
            _ => return Err(Fault::Syntax),
        }
    }
    Ok(MonitoringCommand::Kill(filter))
}

fn parse_kind(word: &[u8]) -> Result<ClientKind, Fault> {
    match lower(word).as_str() {
        "normal" => Ok(ClientKind::Normal),
        "pubsub" => Ok(ClientKind::Subscriber),
        "master" | "replica" | "slave" => Ok(ClientKind::Replication),
        _ => Err(Fault::ClientType(lossy_text(word))),
    }
}

/// `CLIENT SETINFO LIB-NAME name` or `CLIENT SETINFO LIB-VER version`
fn parse_library(command: &Arguments) -> Result<MonitoringCommand, Fault> {
    let (attribute, value) = (lossy_text(command.get(2)), command.get(3));
    let set = match attribute.to_ascii_lowercase().as_str() {
        "lib-name" => MonitoringCommand::SetLibraryName,
        "lib-ver" => MonitoringCommand::SetLibraryVersion,
        _ => return Err(Fault::ClientAttribute(attribute)),
    };
    if !value.iter().all(u8::is_ascii_graphic) {
        return Err(Fault::AttributeCharacters(attribute));
    }
    if value.len() > LABEL_BYTES_MAX {
        return Err(Fault::LongAttribute {
            attribute,
            size: value.len(),
            max: LABEL_BYTES_MAX,
        });
    }
    Ok(set(lossy_text(value)))
}
