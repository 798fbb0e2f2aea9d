//! Keyspace events, and the setting that selects them. Both have the names that Redis uses.

use std::{fmt, str::FromStr};

/// The name of an event, such as `expired`.
pub type Event = &'static str;

/// The letter of each class, and the names of its events.
const CLASSES: [(char, &str); 11] = [
    (
        'g',
        "del expire persist rename_from rename_to move_from move_to copy_to restore",
    ),
    ('$', "set setrange incrby incrbyfloat append setbit pfadd"),
    (
        'l',
        "lpush rpush lpop rpop linsert lset lrem ltrim sortstore",
    ),
    ('s', "sadd srem spop sinterstore sunionstore sdiffstore"),
    (
        'h',
        "hset hincrby hincrbyfloat hdel hexpire hpersist hexpired",
    ),
    (
        'z',
        "zadd zincr zrem zpopmin zpopmax zremrangebyscore zremrangebyrank zremrangebylex zinterstore zunionstore zdiffstore \
         zrangestore georadiusstore geosearchstore",
    ),
    ('x', "expired"),
    ('e', "evicted"),
    (
        't',
        "xadd xtrim xdel xsetid xgroup-create xgroup-createconsumer xgroup-delconsumer xgroup-destroy xgroup-setid",
    ),
    ('d', ""),
    ('n', "new"),
];

/// The letters of all flags, in the order of their bits. The bits are part of the protocol between nodes.
const LETTERS: &str = "g$lshzxetdnKEm";
/// What the letter `A` stands for.
const ALL: &str = "g$lshzxetd";

/// The class of the event with this name, and the event.
fn find(name: &str) -> Option<(char, Event)> {
    CLASSES.iter().find_map(|(class, events)| {
        Some((*class, events.split_whitespace().find(|it| *it == name)?))
    })
}

/// The event with this name.
pub fn named(name: &str) -> Option<Event> {
    find(name).map(|(_, event)| event)
}

/// The value of `notify-keyspace-events`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct EventFlags(pub u32);

impl EventFlags {
    const fn bits(letters: &str) -> u32 {
        let (mut bits, mut index) = (0, 0);
        while index < letters.len() * LETTERS.len() {
            let (letter, bit) = (index / LETTERS.len(), index % LETTERS.len());
            bits |= ((letters.as_bytes()[letter] == LETTERS.as_bytes()[bit]) as u32) << bit;
            index += 1;
        }
        bits
    }

    pub fn has(self, letter: char) -> bool {
        LETTERS
            .find(letter)
            .is_some_and(|bit| self.0 >> bit & 1 == 1)
    }

    #[inline]
    pub const fn has_channel(self) -> bool {
        self.0 & const { Self::bits("KE") } != 0
    }

    /// Whether a write can cause a notification.
    #[inline]
    pub const fn includes_writes(self) -> bool {
        self.0 & const { Self::bits("g$lshztn") } != 0 && self.has_channel()
    }

    pub fn includes(self, event: Event) -> bool {
        self.has_channel() && find(event).is_some_and(|(class, _)| self.has(class))
    }
}

impl FromStr for EventFlags {
    /// The first unknown letter.
    type Err = char;

    fn from_str(text: &str) -> Result<Self, char> {
        match text.chars().find(|it| *it != 'A' && !LETTERS.contains(*it)) {
            Some(unknown) => Err(unknown),
            None => Ok(Self(Self::bits(&text.replace('A', ALL)))),
        }
    }
}

impl fmt::Display for EventFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letters: String = LETTERS.chars().filter(|it| self.has(*it)).collect();
        f.write_str(&letters.replace(ALL, "A"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_select_events_only_together_with_a_kind_of_channel() {
        let flags = |text: &str| text.parse::<EventFlags>().unwrap();
        assert!(
            flags("Ex").includes("expired")
                && !flags("Ex").includes("del")
                && !flags("Ex").includes_writes()
        );
        assert!(
            flags("KA").includes("xadd")
                && !flags("KA").includes("new")
                && flags("KA").includes_writes()
        );
        assert!(!flags("A").includes("set") && !flags("A").includes_writes());
        assert_eq!(
            ["EgK", "KA", ""].map(|it| flags(it).to_string()),
            ["gKE", "AK", ""]
        );
        assert_eq!("Eq".parse::<EventFlags>(), Err('q'));
    }
}
