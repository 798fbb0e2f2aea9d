//! Fields that mark a Lua table as a certain type of Redis reply, such as `err` for an error.

use mlua::{Lua, LuaString};

/// The names of these fields as Lua strings, which are created once for each interpreter.
pub(super) struct Fields {
    pub(super) err: LuaString,
    pub(super) ok: LuaString,
    pub(super) double: LuaString,
    pub(super) map: LuaString,
    pub(super) set: LuaString,
    pub(super) big_number: LuaString,
    pub(super) verbatim_string: LuaString,
}

impl Fields {
    pub(super) fn new(lua: &Lua) -> mlua::Result<Self> {
        Ok(Self {
            err: lua.create_string("err")?,
            ok: lua.create_string("ok")?,
            double: lua.create_string("double")?,
            map: lua.create_string("map")?,
            set: lua.create_string("set")?,
            big_number: lua.create_string("big_number")?,
            verbatim_string: lua.create_string("verbatim_string")?,
        })
    }
}
