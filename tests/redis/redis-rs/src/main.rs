//! One connection of redis-rs under load. The comment of tests/redis/failover.py describes the arguments and the output.

use std::{
    env,
    error::Error,
    io::{self, Write},
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use redis::{
    ConnectionLike, RedisResult,
    cluster::ClusterClient,
    sentinel::{SentinelClient, SentinelServerType},
};

const PAUSE: Duration = Duration::from_millis(5);

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [kind, prefix, addresses @ ..] = arguments.as_slice() else {
        return Err("usage: failover-redis-rs cluster|sentinel PREFIX HOST:PORT...".into());
    };
    let urls: Vec<String> = addresses.iter().map(|at| format!("redis://{at}")).collect();
    if kind == "cluster" {
        let client = ClusterClient::new(urls)?;
        return load(prefix, || client.get_connection());
    }
    let name = "mymaster".to_owned();
    let mut client = SentinelClient::build(urls, name, None, SentinelServerType::Master)?;
    load(prefix, || client.get_connection())
}

/// Writes and reads keys until stdout is closed. After a failed request, the next one uses a new connection. A
/// synchronous cluster connection does not reload the slots when its node refuses connections.
fn load<C: ConnectionLike>(
    prefix: &str,
    mut connect: impl FnMut() -> RedisResult<C>,
) -> Result<(), Box<dyn Error>> {
    let mut kept = None;
    let mut request = |command: &redis::Cmd| -> RedisResult<Option<String>> {
        let mut connection = kept.take().map_or_else(&mut connect, Ok)?;
        let reply = command.query(&mut connection);
        kept = reply.is_ok().then_some(connection);
        reply
    };
    for number in 0_u64.. {
        let key = format!("{prefix}:{number}");
        let written = request(redis::cmd("SET").arg(&key).arg(number));
        let is_written = written.is_ok();
        report("set", number, written)?;
        if is_written {
            report("get", number, request(redis::cmd("GET").arg(&key)))?;
        }
        thread::sleep(PAUSE);
    }
    Ok(())
}

fn report(
    request: &str,
    number: u64,
    reply: RedisResult<Option<String>>,
) -> Result<(), Box<dyn Error>> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64();
    let (event, text) = match reply {
        Ok(value) => (request, value.unwrap_or_default()),
        Err(error) => ("failed", error.to_string().replace('\n', " ")),
    };
    Ok(writeln!(io::stdout(), "{now} {event} {number} {text}")?)
}
