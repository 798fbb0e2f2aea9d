//! Index of protobuf descriptors for reflection, by file name and by symbol.

use std::collections::HashMap;

use bytes::Bytes;
use prost::{DecodeError, Message};

/// File descriptors, as the protobuf compiler has generated them.
#[derive(Debug, Default)]
pub(super) struct Descriptors {
    files: HashMap<String, Bytes>,
    symbols: HashMap<String, Declared>,
    services: Vec<String>,
}

/// A declared symbol.
#[derive(Clone, Debug)]
struct Declared {
    file: Bytes,
    is_message: bool,
}

impl Descriptors {
    /// Indexes the files of several descriptor sets.
    pub(super) fn of(sets: &[&'static [u8]]) -> Result<Self, DecodeError> {
        let mut all = Self::default();
        for set in sets {
            for file in FileSet::decode(Bytes::from_static(set))?.files {
                all.add(file)?;
            }
        }
        Ok(all)
    }

    pub(super) fn file(&self, name: &str) -> Option<&Bytes> {
        self.files.get(name)
    }

    /// The file that declares a symbol.
    pub(super) fn file_of(&self, symbol: &str) -> Option<&Bytes> {
        self.symbols.get(symbol).map(|declared| &declared.file)
    }

    /// Whether a message with this name exists.
    pub(super) fn has_message(&self, name: &str) -> bool {
        self.symbols
            .get(name)
            .is_some_and(|declared| declared.is_message)
    }

    /// Full names of all services.
    pub(super) fn services(&self) -> &[String] {
        &self.services
    }

    /// Paths of all methods.
    #[cfg(test)]
    pub(super) fn methods(&self) -> impl Iterator<Item = String> {
        let names = self.symbols.keys();
        names.filter_map(|name| {
            let (service, method) = name.rsplit_once('.')?;
            let is_method = self.services.iter().any(|known| known == service);
            is_method.then(|| format!("/{service}/{method}"))
        })
    }

    fn add(&mut self, encoded: Bytes) -> Result<(), DecodeError> {
        let file = File::decode(encoded.clone())?;
        if self.files.contains_key(&file.name) {
            return Ok(());
        }
        self.files.insert(file.name, encoded.clone());
        let mut scope = Scope {
            symbols: &mut self.symbols,
            file: encoded,
        };
        for message in &file.messages {
            scope.message(&file.package, message);
        }
        for one in &file.enums {
            scope.enumeration(&file.package, one);
        }
        for service in &file.services {
            let name = scope.declare(&file.package, &service.name, false);
            scope.members(&name, &service.members);
            self.services.push(name);
        }
        Ok(())
    }
}

/// Adds the declarations of one file.
struct Scope<'a> {
    symbols: &'a mut HashMap<String, Declared>,
    file: Bytes,
}

impl Scope<'_> {
    /// Adds a symbol. Returns its full name.
    fn declare(&mut self, parent: &str, name: &str, is_message: bool) -> String {
        let name = if parent.is_empty() {
            name.to_owned()
        } else {
            format!("{parent}.{name}")
        };
        let declared = Declared {
            file: self.file.clone(),
            is_message,
        };
        self.symbols.insert(name.clone(), declared);
        name
    }

    fn members(&mut self, parent: &str, members: &[Named]) {
        for member in members {
            self.declare(parent, &member.name, false);
        }
    }

    fn message(&mut self, parent: &str, message: &Declaration) {
        let name = self.declare(parent, &message.name, true);
        self.members(&name, &message.fields);
        self.members(&name, &message.oneofs);
        for nested in &message.messages {
            self.message(&name, nested);
        }
        for one in &message.enums {
            self.enumeration(&name, one);
        }
    }

    fn enumeration(&mut self, parent: &str, one: &Group) {
        let name = self.declare(parent, &one.name, false);
        // protobuf declares enum values in the scope of the enum's parent. Some tools look them up in the enum itself,
        // so they are added to both scopes.
        self.members(parent, &one.members);
        self.members(&name, &one.members);
    }
}

/// The fields of `google.protobuf.FileDescriptorSet` and its parts that the index needs.
#[derive(Clone, PartialEq, Message)]
struct FileSet {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    files: Vec<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
struct File {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    package: String,
    #[prost(message, repeated, tag = "4")]
    messages: Vec<Declaration>,
    #[prost(message, repeated, tag = "5")]
    enums: Vec<Group>,
    #[prost(message, repeated, tag = "6")]
    services: Vec<Group>,
}

#[derive(Clone, PartialEq, Message)]
struct Declaration {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    fields: Vec<Named>,
    #[prost(message, repeated, tag = "3")]
    messages: Vec<Self>,
    #[prost(message, repeated, tag = "4")]
    enums: Vec<Group>,
    #[prost(message, repeated, tag = "8")]
    oneofs: Vec<Named>,
}

/// An enum with its values, or a service with its methods.
#[derive(Clone, PartialEq, Message)]
struct Group {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    members: Vec<Named>,
}

#[derive(Clone, PartialEq, Message)]
struct Named {
    #[prost(string, tag = "1")]
    name: String,
}
