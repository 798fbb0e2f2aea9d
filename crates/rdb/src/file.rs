//! Snapshots: a header, keys with their values, and a checksum.

mod reader;
mod writer;

pub use self::{
    reader::{Item, Reader, Record},
    writer::{Caveat, Writer},
};

const SLOT_SIZES: u8 = 244;
const FUNCTIONS: u8 = 245;
const MODULE_DATA: u8 = 247;
const IDLE_TIME: u8 = 248;
const FREQUENCY: u8 = 249;
const PROPERTY: u8 = 250;
const DATABASE_SIZES: u8 = 251;
const EXPIRY_MILLIS: u8 = 252;
const EXPIRY_SECONDS: u8 = 253;
const DATABASE: u8 = 254;
const END: u8 = 255;
