//! `--explain`: how a node executed a request, as tables or JSON.

use shard_cache_client::Explain;

use super::output::{self, dash};

/// Three tables: the owners, the requests to them, and the duration of each stage of the request.
pub(super) fn render(key: &str, explain: &Explain) -> String {
    let head = output::printable(&headline(key, explain));
    let (owners, requests) = (owners(explain), requests(explain));
    format!("{head}\n\n{owners}\n\n{requests}\n\n{}", stages(explain))
}

fn headline(key: &str, explain: &Explain) -> String {
    let Explain {
        coordinator,
        slot,
        configuration,
        root,
        number,
        ring_hash,
        needed,
        attempts,
        restamps,
        ..
    } = explain;
    let count = explain.owners.len();
    let attempts = match attempts {
        1 => "1 attempt".to_owned(),
        more => format!("{more} attempts"),
    };
    let retried = match restamps {
        0 => String::new(),
        times => format!(", {times} retries with a newer version"),
    };
    let path = match explain.read_path.as_str() {
        "" => String::new(),
        "local" => "; local read".to_owned(),
        cause => format!("; not local: {cause}"),
    };
    format!(
        "{key} at {coordinator}: slot {slot}, configuration {number} (root {root:016x}, owners {configuration:016x}), ring {ring_hash}\n\
         {needed} of {count} owners needed; {attempts}{retried}{path}"
    )
}

fn owners(explain: &Explain) -> String {
    let columns = [
        ">#", "OWNER", "STATE", "LINK", "FULL", "ZONE", "SCORE", "ANSWER",
    ];
    let rows = explain.owners.iter().zip(1..).map(|(owner, place)| {
        let place: u32 = place;
        vec![
            place.to_string(),
            dash(&owner.node),
            dash(&owner.liveness),
            dash(&owner.link),
            yes_or_no(owner.full).to_owned(),
            dash(&owner.zone),
            format!("{:016x}", owner.score),
            dash(&owner.answer),
        ]
    });
    output::table(&columns, rows)
}

fn requests(explain: &Explain) -> String {
    let columns = [
        "ASKED",
        "FOR",
        ">ATTEMPT",
        "CHOICE",
        ">SENT AT",
        ">ANSWERED",
        "ANSWER",
        "VERSION",
        "WHY",
        "HINT",
    ];
    let rows = explain.requests.iter().map(|request| {
        let place = if request.local { " (local)" } else { "" };
        let version = request.version.as_ref();
        let version = version.map(|version| format!("{}.{}", version.millis, version.counter));
        let answered = request.answered_micros.map(micros);
        vec![
            format!("{}{place}", request.node),
            dash(&request.purpose),
            request.attempt.to_string(),
            dash(&request.choice),
            micros(request.sent_micros),
            answered.unwrap_or_else(|| "-".to_owned()),
            dash(&request.answer),
            version.unwrap_or_else(|| "-".to_owned()),
            dash(&request.miss),
            dash(&request.hint),
        ]
    });
    output::table(&columns, rows)
}

fn stages(explain: &Explain) -> String {
    let columns = ["STAGE", ">TIME", ">SHARE"];
    let total = explain.total_micros;
    let row = |name: &str, taken: u64| {
        // The conversion to `f64` can lose precision, but not in the printed digits.
        let share = taken as f64 * 100.0 / total.max(1) as f64;
        vec![name.to_owned(), micros(taken), format!("{share:.1}%")]
    };
    let stages = explain.stages.iter();
    let rows = stages.map(|stage| row(&stage.name, stage.micros));
    output::table(&columns, rows.chain([row("total", total)]))
}

const fn yes_or_no(value: Option<bool>) -> &'static str {
    match value {
        Some(true) => "yes",
        Some(false) => "no",
        None => "-",
    }
}

/// Formats a time in a suitable unit.
fn micros(micros: u64) -> String {
    match micros {
        0..10_000 => format!("{micros} us"),
        // The conversion to `f64` can lose precision, but not in the printed digits.
        10_000..10_000_000 => format!("{:.1} ms", micros as f64 / 1e3),
        _ => format!("{:.1} s", micros as f64 / 1e6),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value as Json;
    use shard_cache_client::{OwnerAnswer, ReplicaRequest, Stage};

    use super::*;
    use crate::documents::explanation::explanation_document as document;

    fn explain() -> Explain {
        let owner = |node: &str, link: &str, answer: &str, full| OwnerAnswer {
            node: node.to_owned(),
            answer: answer.to_owned(),
            score: 0xff,
            liveness: "alive".to_owned(),
            link: link.to_owned(),
            full,
            ..OwnerAnswer::default()
        };
        let request = |node: &str, answer: &str, answered, hint: &str| ReplicaRequest {
            node: node.to_owned(),
            local: node == "n1",
            purpose: "write".to_owned(),
            attempt: 1,
            choice: "first".to_owned(),
            sent_micros: 20,
            answered_micros: answered,
            answer: answer.to_owned(),
            hint: hint.to_owned(),
            ..ReplicaRequest::default()
        };
        let stage = |name: &str, micros| Stage {
            name: name.to_owned(),
            micros,
        };
        Explain {
            coordinator: "n1".to_owned(),
            slot: 7,
            configuration: 9,
            root: 8,
            number: 1,
            ring_hash: "cafe".to_owned(),
            needed: 2,
            attempts: 1,
            owners: vec![
                owner("n3", "down", "unreachable", None),
                owner("n1", "local", "ok", Some(true)),
            ],
            requests: vec![
                request("n3", "unreachable", Some(25), "kept"),
                request("n1", "ok", Some(12_345), ""),
            ],
            stages: vec![stage("plan", 100), stage("quorum", 900)],
            total_micros: 1000,
            ..Explain::default()
        }
    }

    #[test]
    fn text_has_owners_requests_and_stages() {
        let expected = "\
key at n1: slot 7, configuration 1 (root 0000000000000008, owners 0000000000000009), ring cafe
2 of 2 owners needed; 1 attempt

#  OWNER  STATE  LINK   FULL  ZONE  SCORE             ANSWER
1  n3     alive  down   -     -     00000000000000ff  unreachable
2  n1     alive  local  yes   -     00000000000000ff  ok

ASKED       FOR    ATTEMPT  CHOICE  SENT AT  ANSWERED  ANSWER       VERSION  WHY  HINT
n3          write        1  first     20 us     25 us  unreachable  -        -    kept
n1 (local)  write        1  first     20 us   12.3 ms  ok           -        -    -

STAGE      TIME   SHARE
plan     100 us   10.0%
quorum   900 us   90.0%
total   1000 us  100.0%";
        assert_eq!(render("key", &explain()), expected);
    }

    #[test]
    fn json_has_numbers_and_null_for_missing_values() {
        let document = document(&explain());
        assert_eq!(document["configuration"]["root"], "0000000000000008");
        assert_eq!(document["owners"][0]["full"], Json::Null);
        assert_eq!(document["requests"][0]["hint"], "kept");
        assert_eq!(document["requests"][1]["hint"], Json::Null);
        assert_eq!(document["stages"][1]["micros"], 900);
    }
}
