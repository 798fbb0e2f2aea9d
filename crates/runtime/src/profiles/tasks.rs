//! Task profiles: the number of running tasks by name.

use std::{cmp::Reverse, collections::BTreeMap, fmt::Write as _};

use shard_cache_proto::profile::{Profile, Sample};

use super::{
    ProfileError,
    builder::{FunctionInfo, ProfileBuilder},
    encoded,
};
use crate::workers::TaskView;

/// Name of the root frame, which all tasks share.
const ROOT: &str = "tasks of the node";

/// Returns a profile with the number of tasks by name.
pub fn tasks(tasks: &[TaskView]) -> Result<Vec<u8>, ProfileError> {
    let mut builder = ProfileBuilder::new();
    let counted = builder.value_type("tasks", "count");
    let location = |builder: &mut ProfileBuilder, name| {
        builder.location(&FunctionInfo {
            name,
            system_name: name,
            ..FunctionInfo::default()
        })
    };
    let root = location(&mut builder, ROOT);
    for (name, tasks) in groups(tasks) {
        let leaf = location(&mut builder, name);
        builder.profile.sample.push(Sample {
            location_id: vec![leaf, root],
            value: vec![i64::try_from(tasks.len()).unwrap_or(i64::MAX)],
            ..Sample::default()
        });
    }
    encoded(&Profile {
        sample_type: vec![counted],
        period_type: Some(counted),
        period: 1,
        ..builder.profile
    })
}

/// Returns the tasks as text, with one line for each name. If `each` is set, adds one line for each task.
pub fn describe(tasks: &[TaskView], each: bool) -> String {
    let mut text = format!("{} tasks\n", tasks.len());
    // Writing to a String does not fail.
    for (name, tasks) in groups(tasks) {
        let count = tasks.len();
        let oldest = tasks.iter().map(|task| task.age).max();
        let polls: u64 = tasks.iter().map(|task| task.polls).sum();
        let oldest = oldest.unwrap_or_default().as_secs_f64();
        writeln!(
            text,
            "\n{count} {name}: oldest {oldest:.1} s, {polls} polls"
        )
        .ok();
        for task in tasks.iter().filter(|_| each) {
            let state = if task.is_polled { "running" } else { "waiting" };
            let (id, age, polls) = (task.id, task.age.as_secs_f64(), task.polls);
            writeln!(text, "  task {id} [{state}]: {age:.1} s, {polls} polls").ok();
        }
    }
    text
}

/// Groups tasks by name. The largest group comes first.
fn groups(tasks: &[TaskView]) -> Vec<(&'static str, Vec<&TaskView>)> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for task in tasks {
        groups.entry(task.name).or_default().push(task);
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|(_, tasks)| Reverse(tasks.len()));
    groups
}

#[cfg(test)]
mod tests {
    use std::{io::Read as _, time::Duration};

    use flate2::read::GzDecoder;
    use prost::Message as _;

    use super::*;

    fn view(id: u64, name: &'static str, secs: u64) -> TaskView {
        TaskView {
            id,
            name,
            age: Duration::from_secs(secs),
            polls: 2,
            is_polled: id == 1,
        }
    }

    fn some() -> Vec<TaskView> {
        vec![
            view(1, "repair", 9),
            view(2, "client connection", 4),
            view(3, "client connection", 7),
        ]
    }

    #[test]
    fn tasks_are_counted_by_name() {
        let mut bytes = Vec::new();
        let encoded = tasks(&some()).unwrap();
        GzDecoder::new(encoded.as_slice())
            .read_to_end(&mut bytes)
            .unwrap();
        let profile = Profile::decode(bytes.as_slice()).unwrap();
        let counted: Vec<(&str, i64)> = profile
            .sample
            .iter()
            .map(|sample| {
                let leaf = sample.location_id[0];
                let function = profile.function.iter().find(|it| it.id == leaf).unwrap();
                let name = usize::try_from(function.name).unwrap();
                (profile.string_table[name].as_str(), sample.value[0])
            })
            .collect();
        assert_eq!(counted, [("client connection", 2), ("repair", 1)]);
    }

    #[test]
    fn people_see_ages_and_on_request_each_task() {
        let short = describe(&some(), false);
        assert_eq!(
            short,
            "3 tasks\n\n2 client connection: oldest 7.0 s, 4 polls\n\n1 repair: oldest 9.0 s, 2 polls\n"
        );
        let long = describe(&some(), true);
        assert!(
            long.contains("  task 1 [running]: 9.0 s, 2 polls\n"),
            "{long}"
        );
        assert!(
            long.contains("  task 3 [waiting]: 7.0 s, 2 polls\n"),
            "{long}"
        );
    }
}
