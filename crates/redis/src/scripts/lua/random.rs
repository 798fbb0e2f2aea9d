//! `math.random` and `math.randomseed` with the generator of Redis: `lrand48`.

use std::rc::Rc;

use mlua::{Lua, Table};

use super::{
    call::{Call, function},
    failure::Failure,
    state::{RANDOM_MASK, State},
};

const RANDOM_MAX: u64 = i32::MAX as u64;

pub(super) fn functions(lua: &Lua, state: &Rc<State>) -> mlua::Result<Table> {
    let functions = lua.create_table()?;
    functions.raw_set("random", function(lua, state, random)?)?;
    functions.raw_set("randomseed", function(lua, state, seed)?)?;
    Ok(functions)
}

fn seeded(seed: i32) -> u64 {
    (u64::from(seed as u32) << 16) | 0x330e
}

fn seed(call: &Call<'_>) -> Result<(), Failure> {
    call.state.random.set(seeded(call.integer(1)? as i32));
    Ok(())
}

fn random(call: &Call<'_>) -> Result<f64, Failure> {
    let state = call.state.random.get();
    let state = state.wrapping_mul(0x5_deec_e66d).wrapping_add(0xb) & RANDOM_MASK;
    call.state.random.set(state);
    let fraction = ((state >> 17) % RANDOM_MAX) as f64 / RANDOM_MAX as f64;
    let (low, high) = match call.count() {
        0 => return Ok(fraction),
        1 => (1, call.integer(1)? as i32),
        2 => (call.integer(1)? as i32, call.integer(2)? as i32),
        _ => return Err(Failure::at("wrong number of arguments")),
    };
    if low > high {
        return Err(Failure::argument(call.count(), "interval is empty"));
    }
    let (low, high) = (f64::from(low), f64::from(high));
    Ok((fraction * (high - low + 1.0)).floor() + low)
}
