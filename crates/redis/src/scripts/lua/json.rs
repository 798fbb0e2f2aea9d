//! The library `cjson`.

mod decode;
mod encode;
mod number;

use std::{cell::Cell, rc::Rc};

use mlua::{IntoLuaMulti, Lua, Table, Value};

use super::{
    call::{Call, function},
    failure::{Failure, message_of},
    state::State,
};

/// Settings that scripts can change. Those of the global `cjson` are reset before each script. `cjson.new` creates a
/// library with separate settings.
#[derive(Clone, Copy)]
pub(super) struct Settings {
    /// Whether sparse arrays are encoded as objects. Otherwise, they are errors.
    converts_sparse: bool,
    /// An array is sparse if its highest index exceeds its number of values times this ratio. With 0, no array counts
    /// as sparse.
    sparse_ratio: i32,
    /// Arrays of up to this length are not sparse.
    sparse_safe: i32,
    encode_depth_max: i32,
    decode_depth_max: i32,
    /// Digits of encoded numbers.
    precision: i32,
    encode_invalid: Invalid,
    decodes_invalid: bool,
    keeps_buffer: bool,
}

/// How infinite numbers and NaN are encoded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Invalid {
    Error,
    Number,
    Null,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            converts_sparse: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth_max: 1000,
            decode_depth_max: 1000,
            precision: 14,
            encode_invalid: Invalid::Error,
            decodes_invalid: true,
            keeps_buffer: true,
        }
    }
}

pub(super) type SharedSettings = Rc<Cell<Settings>>;

pub(super) fn library(
    lua: &Lua,
    state: &Rc<State>,
    settings: &SharedSettings,
) -> mlua::Result<Table> {
    let library = Library {
        table: lua.create_table()?,
        lua,
        state,
        settings,
    };
    library.add("encode", encode::encode)?;
    library.add("decode", decode::decode)?;
    library.add("encode_sparse_array", |call, settings| {
        check_count(call, 3)?;
        let converts = flag(call, &mut settings.converts_sparse)?;
        let ratio = number(call, 2, 0..=i32::MAX, &mut settings.sparse_ratio)?;
        let safe = number(call, 3, 0..=i32::MAX, &mut settings.sparse_safe)?;
        Ok((converts, ratio, safe))
    })?;
    library.add("encode_max_depth", |call, settings| {
        check_count(call, 1)?;
        number(call, 1, 1..=i32::MAX, &mut settings.encode_depth_max)
    })?;
    library.add("decode_max_depth", |call, settings| {
        check_count(call, 1)?;
        number(call, 1, 1..=i32::MAX, &mut settings.decode_depth_max)
    })?;
    library.add("encode_number_precision", |call, settings| {
        check_count(call, 1)?;
        number(call, 1, 1..=14, &mut settings.precision)
    })?;
    library.add("encode_keep_buffer", |call, settings| {
        check_count(call, 1)?;
        flag(call, &mut settings.keeps_buffer)
    })?;
    library.add("decode_invalid_numbers", |call, settings| {
        check_count(call, 1)?;
        flag(call, &mut settings.decodes_invalid)
    })?;
    library.add("encode_invalid_numbers", encode_invalid)?;
    let table = library.table;
    // A new library with settings of its own.
    let new = |call: &Call<'_>| {
        Ok(self::library(
            call.lua,
            call.state,
            &SharedSettings::default(),
        )?)
    };
    table.raw_set("new", function(lua, state, new)?)?;
    table.raw_set("null", Value::NULL)?;
    table.raw_set("_NAME", "cjson")?;
    table.raw_set("_VERSION", "2.1.0")?;
    Ok(table)
}

struct Library<'a> {
    table: Table,
    lua: &'a Lua,
    state: &'a Rc<State>,
    settings: &'a SharedSettings,
}

impl Library<'_> {
    fn add<R: IntoLuaMulti + 'static>(
        &self,
        name: &str,
        body: fn(&Call<'_>, &mut Settings) -> Result<R, Failure>,
    ) -> mlua::Result<()> {
        let settings = Rc::clone(self.settings);
        let body = move |call: &Call<'_>| {
            let mut changed = settings.get();
            let result = body(call, &mut changed)?;
            settings.set(changed);
            Ok(result)
        };
        self.table
            .raw_set(name, function(self.lua, self.state, body)?)
    }
}

fn encode_invalid(call: &Call<'_>, settings: &mut Settings) -> Result<Value, Failure> {
    check_count(call, 1)?;
    let is_null = matches!(call.value(1), Value::String(text) if *text == "null");
    if is_null {
        settings.encode_invalid = Invalid::Null;
    } else if !call.is_none(1) {
        let is_number = flag(call, &mut false)?;
        settings.encode_invalid = if is_number {
            Invalid::Number
        } else {
            Invalid::Error
        };
    }
    Ok(match settings.encode_invalid {
        Invalid::Null => Value::String(call.lua.create_string("null")?),
        other => Value::Boolean(other == Invalid::Number),
    })
}

fn check_one(call: &Call<'_>) -> Result<(), Failure> {
    if call.count() == 1 {
        return Ok(());
    }
    Err(Failure::argument(1, "expected 1 argument"))
}

fn check_count(call: &Call<'_>, max: usize) -> Result<(), Failure> {
    if call.count() <= max {
        return Ok(());
    }
    Err(Failure::argument(max + 1, "found too many arguments"))
}

/// Changes a setting to the first argument, if it is given. Returns its value.
fn flag(call: &Call<'_>, setting: &mut bool) -> Result<bool, Failure> {
    match call.value(1) {
        Value::Nil => {}
        Value::Boolean(flag) => *setting = *flag,
        Value::String(text) if *text == "on" => *setting = true,
        Value::String(text) if *text == "off" => *setting = false,
        _ => {
            let option = message_of(&call.text(1)?);
            return Err(Failure::argument(1, format!("invalid option '{option}'")));
        }
    }
    Ok(*setting)
}

fn number(
    call: &Call<'_>,
    place: usize,
    range: std::ops::RangeInclusive<i32>,
    setting: &mut i32,
) -> Result<i32, Failure> {
    if !call.is_none(place) {
        let given = call.integer(place)? as i32;
        if !range.contains(&given) {
            let (min, max) = range.into_inner();
            let reason = format!("expected integer between {min} and {max}");
            // As in Redis, the error always names argument 1, whichever argument is out of range.
            return Err(Failure::argument(1, reason));
        }
        *setting = given;
    }
    Ok(*setting)
}
