//! The library `bit`: operations on 32-bit integers.

use std::rc::Rc;

use mlua::{Lua, Table};

use super::{
    call::{Call, function},
    failure::Failure,
    state::State,
};

pub(super) fn library(lua: &Lua, state: &Rc<State>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let fold = |name: &str, operation: fn(i32, i32) -> i32| {
        let body = move |call: &Call<'_>| {
            let first = bits(call, 1)?;
            (2..=call.count()).try_fold(first, |result, number| {
                Ok(operation(result, bits(call, number)?))
            })
        };
        library.raw_set(name, function(lua, state, body)?)
    };
    fold("band", |one, other| one & other)?;
    fold("bor", |one, other| one | other)?;
    fold("bxor", |one, other| one ^ other)?;
    let shift = |name: &str, operation: fn(i32, u32) -> i32| {
        // Shifts use the lowest 5 bits of the distance.
        let body = move |call: &Call<'_>| Ok(operation(bits(call, 1)?, bits(call, 2)? as u32 & 31));
        library.raw_set(name, function(lua, state, body)?)
    };
    shift("lshift", |value, distance| value << distance)?;
    shift("rshift", |value, distance| {
        ((value as u32) >> distance) as i32
    })?;
    shift("arshift", |value, distance| value >> distance)?;
    shift("rol", i32::rotate_left)?;
    shift("ror", i32::rotate_right)?;
    library.raw_set("tobit", function(lua, state, |call| bits(call, 1))?)?;
    library.raw_set("bnot", function(lua, state, |call| Ok(!bits(call, 1)?))?)?;
    library.raw_set(
        "bswap",
        function(lua, state, |call| Ok(bits(call, 1)?.swap_bytes()))?,
    )?;
    library.raw_set("tohex", function(lua, state, hexadecimal)?)?;
    Ok(library)
}

/// The lowest 32 bits of the nearest integer.
fn bits(call: &Call<'_>, number: usize) -> Result<i32, Failure> {
    /// 2^52 + 2^51. Adding it rounds a float to an integer, and leaves that integer in the lowest bits of the mantissa.
    const SHIFT: f64 = 6_755_399_441_055_744.0;
    Ok((call.number(number)? + SHIFT).to_bits() as i32)
}

/// `bit.tohex(number, digits)`, in upper case if the number of digits is negative.
fn hexadecimal(call: &Call<'_>) -> Result<String, Failure> {
    let value = bits(call, 1)?;
    let digits = if call.is_none(2) { 8 } else { bits(call, 2)? };
    let text = if digits < 0 {
        format!("{value:08X}")
    } else {
        format!("{value:08x}")
    };
    let digits = digits.unsigned_abs().min(8) as usize;
    Ok(text[8 - digits..].to_owned())
}
