//! Scripts that clients can execute by their digest without loading them first.
//!
//! While a cluster is upgraded, a member with an older release may answer `SCRIPT LOAD`. Such a member only accepts the
//! scripts of some lock, counter and cache libraries, and does not store their texts in the cluster. Other members find
//! an equivalent script here when the client sends `EVALSHA`.

struct KnownScript {
    text: &'static str,
    /// The SHA-1 of library scripts that have the same replies and effects when they are called with one key.
    digests: &'static [&'static str],
}

/// Returns the text of a script that is equivalent to the one with this digest if it is called with one key.
pub fn find(digest: &str) -> Option<&'static str> {
    let known = KNOWN.iter().find(|known| known.digests.contains(&digest));
    known.map(|known| known.text)
}

const KNOWN: &[KnownScript] = &[
    KnownScript {
        text: "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1]) or 0",
        digests: &[
            "2e47b373b4dbd63ee966d2eb9fe24ed6a138ad4e", // DistributedLock.Redis: release.
            "ae3671744a5dbb24ea37ef607b8b10ac7856d43e", // aiocache: RedLock release.
            "647c65a442733a1aa440f99908d249d13b4d6c4a", // Laravel cache: lock release.
            "a50243715157b186c5162c69e02eff3bf0c7994a", // Laravel Redis::funnel: release.
            "4e92fdc63815b3a0a2dd1c1df3694de73607c88d", // redlock-py: release.
            "a4aada0b36710970eedaaaeec4a6b7d8c78c4f80", // pottery Redlock: release.
            "8e4905cee18e7c3188d10f2b8b170e403baed34f", // redlock-rb: release.
            "18b2a577dbe847b16bebde190d69a1613d68e60e", // RedLock.net: unlock.
            "cb0427378f700ddb2f0e9394dbb0a40bd6dba04a", // RedLock.net: unlock.
            "194f3902b2dd08557818d09fc2e7682d91480e53", // ShedLock: release.
            "e4612211c9f8f51c257e26e056b0a654b3187242", // node-redlock: release.
            "0f0f23b9048b36752b5be114f357ba083449f908", // node-redlock: release.
            "c3f8721cbb97f72bc19e972846bd7aaf91901658", // redis-py Lock, aioredis: release.
        ],
    },
    KnownScript {
        text: "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1])",
        digests: &[
            "f0f9038aa2b6d6c3436c72d147573ea2a58f0ef2", // Spring RedisLockRegistry: release.
        ],
    },
    KnownScript {
        text: "\
            return redis.call('get', KEYS[1]) == ARGV[1] \
            and redis.call('del', KEYS[1]) and redis.status_reply('OK')",
        digests: &[
            "9470c810040e272ee6c579d8d4331aaf6332a7b1", // bsm/redislock: release.
        ],
    },
    KnownScript {
        text: "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('pexpire', KEYS[1], ARGV[2]) or 0",
        digests: &[
            "e95849a1757fe494b3c802dc09b717d0c074eb21", // DistributedLock.Redis: extend.
            "aed6f382e410db8ba7926d4e5e9aab410bf2a78a", // node-redlock: extend.
            "ce46f80993d5dac20dd066eb301a4e37994bdbed", // node-redlock: extend.
            "ba015a80261b616e7a62d35df0b8e3edbe6c9414", // pottery Redlock: extend.
            "d75bb8b5bd13532ddedd17762e772346e39b321e", // redsync: extend.
            "67256370c2d1c87e2250898075542b1a7fa5b917", // ShedLock: extend.
            "1cac51482acf5858da00f6d685d68f886cd6b6b2", // redis-py Lock: reacquire.
        ],
    },
    KnownScript {
        text: "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('pexpire', KEYS[1], ARGV[2])",
        digests: &[
            "879e0f7b8d83c3266d4e996627438c05dbda0b89", // Spring RedisLockRegistry: renew.
        ],
    },
    KnownScript {
        text: "\
            return redis.call('get', KEYS[1]) == ARGV[1] \
            and redis.call('pexpire', KEYS[1], ARGV[2]) and redis.status_reply('OK')",
        digests: &[
            "5a22d7e8431313862816d4416b5e46dd70fc340d", // bsm/redislock: refresh.
        ],
    },
    KnownScript {
        text: "\
            if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end \
            if tonumber(ARGV[2]) > 0 then redis.call('pexpire', KEYS[1], ARGV[2]) end \
            return 1",
        digests: &[
            "86adac77e1e4eac7090cbbe12386ad98a2b4124c", // redis-py Lock: reacquire.
        ],
    },
    KnownScript {
        text: "\
            if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end \
            if tonumber(ARGV[2]) > 0 then redis.call('expire', KEYS[1], ARGV[2]) \
            else redis.call('persist', KEYS[1]) end \
            return 1",
        digests: &[
            "d5f94f1848f0c54fff99d99dbc4d54184a157c02", // Laravel cache: lock refresh.
        ],
    },
    KnownScript {
        text: "\
            local left = redis.call('pttl', KEYS[1]) \
            if left < 0 or redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end \
            if (ARGV[3] or '0') ~= '0' then left = 0 end \
            return redis.call('pexpire', KEYS[1], left + ARGV[2])",
        digests: &[
            "a4e8783852e6b949f9ef3a97212805108459a890", // redis-py Lock: extend.
            "4a484ac024e9b025224cd9f8e1d59dbf3c15d00d", // redis-py Lock: extend.
        ],
    },
    KnownScript {
        text: "\
            local left = redis.call('pttl', KEYS[1]) \
            if left < 0 or redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end \
            if (ARGV[3] or '0') ~= '0' then left = 0 end \
            if left + ARGV[2] > 0 then redis.call('pexpire', KEYS[1], left + ARGV[2]) end \
            return 1",
        digests: &[
            "f335028e570b0f7f958d558097d9857b8dd9b09b", // redis-py Lock: extend.
        ],
    },
    KnownScript {
        text: "\
            return (redis.call('get', KEYS[1]) or ARGV[1]) == ARGV[1] \
            and redis.call('set', KEYS[1], ARGV[1], 'px', ARGV[2]) and 1 or 0",
        digests: &[
            "b6b55c439e02c6f52ffb8be7ec8c0d0ac816ea79", // redsync: extend with SetNXOnExtend.
        ],
    },
    KnownScript {
        text: "\
            return (redis.call('get', KEYS[1]) or ARGV[1]) == ARGV[1] \
            and redis.call('set', KEYS[1], ARGV[1], 'px', ARGV[2]) and 1",
        digests: &[
            "175897a4e379e99e79a54937be09226f76cdcfe5", // Spring RedisLockRegistry: acquire.
            "6d2bc6d16248df19e144841297222544e3c7800a", // Spring RedisLockRegistry: acquire.
        ],
    },
    KnownScript {
        text: "return redis.call('setnx', KEYS[1], ARGV[1])",
        digests: &[
            "1fed031c105d7c0315b3fc2e4a75e697247264f5", // bucket4j-redis: create.
        ],
    },
    KnownScript {
        text: "return redis.call('set', KEYS[1], ARGV[1], 'nx', 'px', ARGV[2]) and 1 or 0",
        digests: &[
            "c0569386b0382069581dfaa1a8d241140bc0eeb4", // bucket4j-redis: create with expiry.
            "96da70f7716f27d278a5218544df37fd8b0a5e4c", // node-redlock: acquire.
            "e5a322e2634ef59a516e8ea150cb085afafee684", // node-redlock: acquire.
        ],
    },
    KnownScript {
        text: "return redis.call('set', KEYS[1], ARGV[1], 'nx', 'ex', ARGV[2])",
        digests: &[
            "a08c9c69b7c07ae2485190873b90d128a23e502d", // Laravel cache: add.
        ],
    },
    KnownScript {
        text: "\
            if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end \
            redis.call('set', KEYS[1], ARGV[2]) \
            if ARGV[3] then redis.call('pexpire', KEYS[1], ARGV[3]) end \
            return 1",
        digests: &[
            "535b2fd00a12a23393fe15cf99599ecc51cd3007", // bucket4j-redis: swap with expiry.
            "9450de540565d89de15092a716555821601f128b", // bucket4j-redis: swap.
        ],
    },
    KnownScript {
        text: "\
            return redis.call('get', KEYS[1]) == ARGV[2] \
            and redis.call('set', KEYS[1], ARGV[1], unpack(ARGV, 3)) or 0",
        digests: &[
            "782e993d12091daacc7a3164ddf5c4624fe56042", // aiocache: set with _cas_token (OptimisticLock).
        ],
    },
    KnownScript {
        text: "return redis.call('incrby', KEYS[1], ARGV[1])",
        digests: &[
            "4d15273b16b10c15e1d9202cbe93c959ab7d250b", // django-redis: incr, decr with ignore_key_check.
        ],
    },
    KnownScript {
        text: "return redis.call('exists', KEYS[1]) == 1 and redis.call('incrby', KEYS[1], ARGV[1])",
        digests: &[
            "f4a7da3e5d8ea3b46642af08427151cae0190400", // django-redis: incr, decr.
        ],
    },
    KnownScript {
        text: "\
            redis.call('set', KEYS[1], 0, 'nx', 'ex', ARGV[1]) \
            return redis.call('incrby', KEYS[1], ARGV[2])",
        digests: &[
            "628bd136a573a06b346879695681af12ccef300f", // limits: fixed window hit.
        ],
    },
    KnownScript {
        text: "\
            redis.call('hset', KEYS[1], 'absexp', ARGV[1], 'sldexp', ARGV[2], 'data', ARGV[4]) \
            if ARGV[3] ~= '-1' then redis.call('expire', KEYS[1], ARGV[3]) end \
            return 1",
        digests: &[
            "241ff9be272d2cc7ea3ff7a9c556b75e143d4c26", // ASP.NET RedisCache: set.
            "3915ee22fda531a1d5661f2523d0443fd35ff0a4", // ASP.NET RedisCache: set.
            "19d6145c6bb04ad20392ffe92c1a0d333ed7564e", // ASP.NET RedisCache: set, for servers before 4.0.
            "2cf3a5ca51adf9b3b3500002e73e176dc3c54e26", // ASP.NET RedisCache: set, for servers before 4.0.
        ],
    },
];
