//! Generates `proto/src/generated` from the `.proto` files with protox, so that no protoc is needed: messages and
//! services for Rust, and the descriptor set for reflection. `make proto` runs this program. Normal builds compile the
//! committed output.
//!
//! Arguments: the directory of the `.proto` files, and the one to write to.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message as _;

const FILES: [&str; 4] = [
    "cache.proto",
    "shardcache/v1/cluster.proto",
    "shardcache/v1/admin.proto",
    "shardcache/peer/v1/peer.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args_os().skip(1).map(PathBuf::from);
    let (Some(from), Some(out)) = (arguments.next(), arguments.next()) else {
        return Err("expected the directory of the .proto files, and the one to write to".into());
    };
    let descriptors = protox::compile(FILES, [from])?;
    // Reflection on the client port shows the client services only; the peer service stays internal.
    let mut public = descriptors.clone();
    public
        .file
        .retain(|file| !file.package().starts_with("shardcache.peer"));
    fs::write(out.join("client_descriptor.bin"), public.encode_to_vec())?;
    // Only the cache service gets default implementations of its methods (stubs), so that a new method does not break
    // mock servers in tests. For the other services, stubs would change the signatures of their streaming methods.
    let mut cache = descriptors.clone();
    cache.file.retain(|file| file.package() == "cache");
    for (files, has_stubs) in [(descriptors, false), (cache, true)] {
        tonic_prost_build::configure()
            .out_dir(&out)
            .bytes(".")
            .generate_default_stubs(has_stubs)
            // Few responses have the field `explain`, which describes how the node executed the request. Boxing it
            // keeps the response structs small.
            .boxed(".cache.SetResponse.explain")
            .boxed(".cache.GetResponse.explain")
            .boxed(".cache.DeleteResponse.explain")
            .boxed(".cache.ExistsResponse.explain")
            .boxed(".shardcache.peer.v1.Reply.permit")
            .boxed(".shardcache.peer.v1.Reply.reads")
            .boxed(".shardcache.peer.v1.Reply.receipts")
            .boxed(".shardcache.peer.v1.Write.receipts")
            .compile_fds(files)?;
    }
    Ok(())
}
