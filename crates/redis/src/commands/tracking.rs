//! Parses CLIENT TRACKING, CLIENT CACHING, CLIENT GETREDIR and CLIENT TRACKINGINFO.

use bytes::Bytes;

use crate::{
    subscription::TooManyPrefixes,
    wire::{
        fault::{Fault, lossy_text},
        numbers::integer,
        parser::Arguments,
        subcommand::{Subcommand, lower},
    },
};

/// The channel on which a RESP2 client receives the invalidations that other connections redirect to it.
pub const INVALIDATIONS: Bytes = Bytes::from_static(b"__redis__:invalidate");

#[derive(Clone, PartialEq, Debug)]
pub enum TrackingCommand {
    On(TrackingOptions),
    Off,
    /// Whether to track the keys of the next command. `None` if the argument is neither YES nor NO.
    Caching(Option<bool>),
    Redirection,
    Info,
}

#[derive(Clone, PartialEq, Default, Debug)]
pub struct TrackingOptions {
    /// The id of the client that receives the invalidations.
    pub redirect: Option<i64>,
    pub prefixes: Vec<Bytes>,
    pub is_broadcast: bool,
    pub is_opt_in: bool,
    pub is_opt_out: bool,
    /// NOLOOP.
    pub skips_own_writes: bool,
}

impl TrackingCommand {
    pub fn parse(part: &Subcommand<'_>, command: &Arguments) -> Result<Self, Fault> {
        let argument = lower(command.get(2));
        match part.name.as_str() {
            "tracking" => {
                part.check(-3)?;
                let options = TrackingOptions::parse(command)?;
                match argument.as_str() {
                    "on" => Ok(Self::On(options)),
                    "off" => Ok(Self::Off),
                    _ => Err(Fault::Syntax),
                }
            }
            "caching" => {
                let is_known = argument == "yes" || argument == "no";
                part.check(3)
                    .map(|()| Self::Caching(is_known.then_some(argument == "yes")))
            }
            "getredir" => part.check(2).map(|()| Self::Redirection),
            _ => part.check(2).map(|()| Self::Info),
        }
    }
}

impl TrackingOptions {
    fn parse(command: &Arguments) -> Result<Self, Fault> {
        const SECOND: Fault =
            Fault::Other("ERR A client can only redirect to a single other client");
        let (mut options, mut words) = (Self::default(), command.from(3));
        while let Some(word) = words.next() {
            match lower(word).as_str() {
                "redirect" => {
                    let id = words.next().ok_or(Fault::Syntax)?;
                    if options.redirect.is_some() {
                        return Err(SECOND);
                    }
                    options.redirect = Some(integer(id)?);
                }
                "prefix" => {
                    let prefix = words.next().ok_or(Fault::Syntax)?;
                    options.prefixes.push(Bytes::copy_from_slice(prefix));
                }
                "bcast" => options.is_broadcast = true,
                "optin" => options.is_opt_in = true,
                "optout" => options.is_opt_out = true,
                "noloop" => options.skips_own_writes = true,
                _ => return Err(Fault::Syntax),
            }
        }
        Ok(options)
    }

    /// The prefixes whose keys the client tracks. BCAST without a prefix tracks all keys.
    pub fn watched_prefixes(&self) -> Vec<Bytes> {
        match (self.is_broadcast, self.prefixes.is_empty()) {
            (false, _) => Vec::new(),
            (true, true) => vec![Bytes::new()],
            (true, false) => self.prefixes.clone(),
        }
    }

    /// Checks that the options fit together, and fit the `present` options of a client that already tracks keys.
    pub fn check(&self, present: Option<&Self>) -> Result<(), Fault> {
        let switches = |mode: fn(&Self, &Self) -> bool| present.is_some_and(|it| mode(self, it));
        let conflict = if !self.is_broadcast && !self.prefixes.is_empty() {
            "ERR PREFIX option requires BCAST mode to be enabled"
        } else if switches(|new, old| new.is_broadcast != old.is_broadcast) {
            "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it \
             with a different mode."
        } else if self.is_broadcast && (self.is_opt_in || self.is_opt_out) {
            "ERR OPTIN and OPTOUT are not compatible with BCAST"
        } else if self.is_opt_in && self.is_opt_out {
            "ERR You can't specify both OPTIN mode and OPTOUT mode"
        } else if switches(|new, old| {
            (new.is_opt_in && old.is_opt_out) || (new.is_opt_out && old.is_opt_in)
        }) {
            "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it \
             with a different mode."
        } else {
            return self.check_overlap(present.map_or(&[], |it| &it.prefixes));
        };
        Err(Fault::Other(conflict))
    }

    fn check_overlap(&self, present: &[Bytes]) -> Result<(), Fault> {
        TooManyPrefixes::check(self.prefixes.len())?;
        for (place, prefix) in self.prefixes.iter().enumerate() {
            let others = [
                ("an existing", present),
                ("another provided", &self.prefixes[place + 1..]),
            ];
            for (kind, others) in others {
                if let Some(other) = others
                    .iter()
                    .find(|it| it.starts_with(prefix) || prefix.starts_with(it))
                {
                    let (prefix, other) = (lossy_text(prefix), lossy_text(other));
                    return Err(Fault::Overlap {
                        prefix,
                        kind,
                        other,
                    });
                }
            }
        }
        Ok(())
    }
}
