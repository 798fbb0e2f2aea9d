//! Tests reading and writing of history files.

use super::*;
use crate::history::write;

/// One line of every kind, with all fields.
const LINES: &str = r#"{"history":{"format":1,"seed":18446744073709551615,"replay":"replay --seed 1","cluster":{"nodes":["a","b","c"],"replication_factor":3,"read_quorum":2,"write_quorum":2},"clocks":{"uncertainty_ns":1,"bound_ns":2,"epoch_millis":3,"stamps_within_ns":4},"tombstone_life_ns":1,"evictions_recorded":true,"promises":{"invariants":["no_invention","one_configuration","linearizable"],"expiry_margin_ns":1,"data_agrees_within_ns":2,"members_agree_within_ns":3,"ring_agrees_within_ns":4,"gone_leaves_a_trace":true,"lost_slot_starts_afresh":false,"owners_change_safely":true,"versions_are_final":false,"writes_apply_once":true,"floors":{"operations_min":1,"acknowledged_min":2,"hits_min":3,"judged_min":4,"faults_min":5,"during_faults_min":6,"compared_min":7}}}}
{"operation":{"id":7,"client":3,"node":1,"key":"user:1 \"quoted\" \\ \n ü","kind":"set","value":"ffffffffffffffff","life":{"after_ns":9},"consistency":"all","degrade":"accept","invoked_ns":5,"completed_ns":18446744073709551615,"outcome":"ok","version":"1.2.18446744073709551615","replaced":true,"degraded":true,"took_part":1,"owners":3}}
{"operation":{"id":8,"client":3,"node":1,"key":"k","kind":"get","value":"0000000000000001","consistency":"one","invoked_ns":5,"completed_ns":6,"outcome":"ok","found":true,"version":"1.2.3","expires_in_ns":0}}
{"operation":{"id":9,"client":3,"node":1,"key":"k","kind":"get","consistency":"quorum","invoked_ns":5,"completed_ns":6,"outcome":"ok","found":false}}
{"operation":{"id":10,"client":3,"node":1,"key":"k","kind":"get","consistency":"quorum","invoked_ns":5,"completed_ns":6,"outcome":"ok","found":false,"version":"1.2.3"}}
{"operation":{"id":11,"client":3,"node":1,"key":"k","kind":"delete","consistency":"quorum","invoked_ns":5,"completed_ns":6,"outcome":"failed","reason":"no_quorum: 1 of 3"}}
{"operation":{"id":12,"client":3,"node":1,"key":"k","kind":"set","value":"0000000000000001","life":"never","consistency":"quorum","invoked_ns":5,"completed_ns":6,"outcome":"unknown","reason":"no_quorum: 1 of 3"}}
{"operation":{"id":13,"client":3,"node":1,"key":"k","kind":"update","condition":{"version":"1.2.3"},"change":{"append":"0000000000000001"},"consistency":"quorum","invoked_ns":5,"completed_ns":6,"outcome":"ok","applied":true,"length":2,"ids":["0000000000000001","0000000000000002"],"version":"1.2.4"}}
{"operation":{"id":14,"client":3,"node":1,"key":"k","kind":"update","change":"delete","consistency":"quorum","invoked_ns":5,"completed_ns":6,"outcome":"unknown","reason":"late","purpose":"load","attempt":1}}
{"operation":{"id":15,"client":3,"node":1,"key":"k","kind":"update","condition":{"unchanged_since_ns":4},"change":{"add":"0000000000000001"},"consistency":"quorum","invoked_ns":5,"completed_ns":6,"outcome":"ok","applied":true,"length":0}}
{"mark":{"at_ns":4,"event":{"fault_begin":{"fault":"kill","nodes":[1]}}}}
{"mark":{"at_ns":4,"event":{"fault_end":{"fault":"kill"}}}}
{"mark":{"at_ns":4,"event":{"crash":{"node":1}}}}
{"mark":{"at_ns":4,"event":{"boot":{"node":1,"boot_id":18446744073709551615}}}}
{"mark":{"at_ns":4,"event":{"join":{"node":2}}}}
{"mark":{"at_ns":4,"event":{"leave":{"node":2}}}}
{"mark":{"at_ns":4,"event":{"drained":{"node":2,"is_clean":true}}}}
{"mark":{"at_ns":4,"event":{"clock":{"node":0,"offset_ns":-5}}}}
{"mark":{"at_ns":4,"event":{"owners":{"key":"k","nodes":[0,1]}}}}
{"mark":{"at_ns":4,"event":"settled"}}
{"mark":{"at_ns":4,"event":{"unsettled":{"fault":"kill"}}}}
{"mark":{"at_ns":4,"event":{"healed":{"nodes":[0,2]}}}}
{"mark":{"at_ns":4,"event":{"evictions":{"node":0,"boot_id":1,"total":2}}}}
{"mark":{"at_ns":4,"event":{"membership":{"node":0,"members":1,"ring":2,"ring_members":[0,1]}}}}
{"mark":{"at_ns":4,"event":{"usage":{"node":0,"resource":"hint_bytes","used":3,"limit":4}}}}
{"mark":{"at_ns":4,"event":{"broken":{"invariant":"full_covers","what":"seen"}}}}
{"copy":{"at_ns":9,"node":2,"key":"k","held":{"value":{"value":"0000000000000001","version":"1.2.3"}}}}
{"copy":{"at_ns":9,"node":2,"key":"k","held":{"gone":{"version":"1.2.3"}}}}
{"copy":{"at_ns":9,"node":2,"key":"k","held":"nothing"}}
{"note":{"fault":"kill"}}
"#;

#[test]
fn a_history_is_written_as_it_was_read() {
    let mut text = Vec::new();
    write(&mut text, &read(LINES.as_bytes()).unwrap()).unwrap();
    assert_eq!(String::from_utf8(text).unwrap(), LINES);
}

const HEADER: &str = r#"{"history":{"format":1,"cluster":{"nodes":["a"],"replication_factor":3,"read_quorum":2,"write_quorum":2}}}"#;

fn error_of(second: &str) -> String {
    let text = format!("{HEADER}\n{second}\n");
    read(text.as_bytes()).unwrap_err().to_string()
}

#[test]
fn errors_name_line_and_field() {
    let get = |fields: &str| {
        format!(
            r#"{{"operation":{{"id":1,"node":0,"key":"k","kind":"get","consistency":"one","invoked_ns":5,"completed_ns":6,"outcome":"ok"{fields}}}}}"#
        )
    };
    let cases = [
        ("{".to_owned(), "line 2, field"),
        (
            get(r#","version":"1.2""#),
            "line 2, field `operation.version`: not a version",
        ),
        (get(r#","versoin":"1.2.3""#), "unknown field `versoin`"),
        (
            get(""),
            "line 2, field `operation.found`: missing, but required for every successful get",
        ),
        (
            get(r#","found":true"#),
            "line 2, field `operation.value`: missing",
        ),
        (
            get(r#","found":false"#).replace(r#""node":0"#, r#""node":1"#),
            "line 2, field `operation.node`: no such index",
        ),
        (
            get(r#","found":false"#).replace(r#""completed_ns":6"#, r#""completed_ns":4"#),
            "line 2, field `operation.completed_ns`: before invoked_ns",
        ),
        (
            r#"{"mark":{"at_ns":1,"event":{"crash":{"node":"x"}}}}"#.to_owned(),
            "line 2, field `mark.event.crash.node`: invalid type",
        ),
        (
            HEADER.to_owned(),
            "line 2, field `history`: a second header",
        ),
    ];
    for (line, expected) in cases {
        let error = error_of(&line);
        assert!(error.contains(expected), "{line}\n{error}\n{expected}");
    }
}

#[test]
fn a_history_begins_with_a_header_of_the_supported_format() {
    assert!(matches!(read(&b""[..]), Err(ReadError::Empty)));
    let mark = br#"{"mark":{"at_ns":1,"event":"settled"}}"#;
    assert!(matches!(read(&mark[..]), Err(ReadError::NoHeader)));
    let newer = HEADER.replace("\"format\":1", "\"format\":2");
    assert!(matches!(
        read(newer.as_bytes()),
        Err(ReadError::Format {
            found: 2,
            expected: 1
        })
    ));
}

#[test]
fn the_examples_are_histories() {
    let history = read(include_str!("examples/requests.jsonl").as_bytes()).unwrap();
    assert_eq!(history.operations.len(), 3);
    assert_eq!((history.marks.len(), history.copies.len()), (2, 1));
    let history = read(include_str!("examples/updates.jsonl").as_bytes()).unwrap();
    assert_eq!(history.operations.len(), 3);
    // The tests of the chaos tool produce this same history.
    let history = read(include_str!("examples/chaos.jsonl").as_bytes()).unwrap();
    let ids: Vec<u64> = history.operations.iter().map(|it| it.id).collect();
    assert_eq!(ids, [2, 7]);
    assert_eq!((history.marks.len(), history.copies.len()), (2, 0));
}
