//! Builder for profiles in pprof's format.

use std::collections::HashMap;

use shard_cache_proto::profile::{Function, Line, Location, Profile, ValueType};

/// A profile under construction. Each string and each function is stored once.
pub(super) struct ProfileBuilder {
    pub(super) profile: Profile,
    texts: HashMap<String, i64>,
    functions: HashMap<String, u64>,
}

#[derive(Default)]
pub(super) struct FunctionInfo<'a> {
    pub(super) name: &'a str,
    pub(super) system_name: &'a str,
    pub(super) file: &'a str,
    pub(super) line: u32,
}

impl ProfileBuilder {
    pub(super) fn new() -> Self {
        let mut builder = Self {
            profile: Profile::default(),
            texts: HashMap::new(),
            functions: HashMap::new(),
        };
        // The format requires that the first string is empty.
        builder.text("");
        builder
    }

    /// Index of a string in the string table. Adds the string if it is new.
    pub(super) fn text(&mut self, text: &str) -> i64 {
        if let Some(&place) = self.texts.get(text) {
            return place;
        }
        let table = &mut self.profile.string_table;
        let place = i64::try_from(table.len()).unwrap_or_default();
        table.push(text.to_owned());
        self.texts.insert(text.to_owned(), place);
        place
    }

    pub(super) fn value_type(&mut self, counted: &str, unit: &str) -> ValueType {
        ValueType {
            r#type: self.text(counted),
            unit: self.text(unit),
        }
    }

    /// Id of the location of a function. Adds the function if it is new.
    pub(super) fn location(&mut self, function: &FunctionInfo<'_>) -> u64 {
        if let Some(&id) = self.functions.get(function.name) {
            return id;
        }
        let id = self.profile.location.len() as u64 + 1;
        let entry = Function {
            id,
            name: self.text(function.name),
            system_name: self.text(function.system_name),
            filename: self.text(function.file),
            start_line: 0,
        };
        let line = Line {
            function_id: id,
            line: i64::from(function.line),
            column: 0,
        };
        self.profile.function.push(entry);
        self.profile.location.push(Location {
            id,
            line: vec![line],
            ..Location::default()
        });
        self.functions.insert(function.name.to_owned(), id);
        id
    }
}
