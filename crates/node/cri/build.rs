//! Generates the CRI's services from `proto/`. Does not require `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    tonic_prost_build::configure()
        .build_client(false)
        .btree_map(".")
        .compile_fds(protox::compile(["cri.proto"], ["proto"])?)?;
    Ok(())
}
