//! Generates the BuildKit gRPC code from `proto/` without requiring `protoc`.

const FILES: &[&str] = &[
    "shared.proto",
    "llb.proto",
    "control.proto",
    "bridge.proto",
    "filesync.proto",
    "secrets.proto",
    "ssh.proto",
    "upload.proto",
    "content.proto",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(FILES, ["proto"])?;
    tonic_prost_build::configure()
        .btree_map(".")
        .bytes(".gantry.buildkit.BytesMessage")
        .bytes(".moby.filesync.v1.Packet")
        .bytes(".containerd.services.content.v1")
        .include_file("buildkit.rs")
        .compile_fds(descriptors)?;
    Ok(())
}
