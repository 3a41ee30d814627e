//! Generates the inter-node gRPC services and the etcd client from `proto/`. Does not require `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    tonic_prost_build::configure()
        .codec_path("crate::rpc::codec::Codec")
        .compile_fds(protox::compile(["cluster.proto"], ["proto"])?)?;
    tonic_prost_build::configure()
        .build_server(false)
        .compile_fds(protox::compile(["etcd.proto"], ["proto"])?)?;
    Ok(())
}
