//! Generates Rust code from `proto/`. Uses protox, a pure Rust protobuf compiler, so `protoc` is not required.

#[path = "build/comments.rs"]
mod comments;
#[path = "build/enums.rs"]
mod enums;
#[path = "build/settings.rs"]
mod settings;

use std::path::PathBuf;

use prost::Message as _;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("../../proto");
    println!("cargo:rerun-if-changed={}", root.display());
    let files = [
        "dwell/v1/errors.proto",
        "dwell/v1/message.proto",
        "dwell/v1/messages.proto",
        "dwell/v1/queue_health.proto",
        "dwell/v1/queues.proto",
        "dwell/v1/exchanges.proto",
        "dwell/v1/policies.proto",
        "dwell/v1/inventory.proto",
        "dwell/v1/schedules.proto",
        "dwell/v1/calendars.proto",
        "dwell/v1/outboxes.proto",
        "dwell/v1/files.proto",
        "dwell/v1/time_zones.proto",
        "dwell/v1/cluster.proto",
        "dwell/v1/namespaces.proto",
        "dwell/v1/users.proto",
        "dwell/v1/time.proto",
        "dwell/v1/backups.proto",
        "dwell/peer/v1/raft.proto",
        "dwell/peer/v1/partitions.proto",
        "externalscaler/externalscaler.proto",
    ];
    let descriptors = protox::compile(files, [&root])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    let pool = protox::prost_reflect::DescriptorPool::from_file_descriptor_set(descriptors.clone())?;
    std::fs::write(out.join("enums.rs"), enums::generate(&pool))?;
    std::fs::write(out.join("settings.rs"), settings::generate(&pool)?)?;
    std::fs::write(out.join("operations.rs"), operations_macro(&descriptors))?;
    let mut types = tonic_prost_build::Config::new();
    types.enable_type_names();
    // Most messages have no calendar, and should not pay for its size.
    types.boxed(".dwell.v1.PublishMessage.calendar");
    types.skip_debug([".dwell.v1.PushSettings", ".dwell.v1.DeclareQueueResponse", ".dwell.v1.UpdateQueueResponse"]);
    tonic_prost_build::configure()
        .codec_path("crate::request::RequestCodec")
        // This lets a fake node implement only the methods that its tests call.
        .generate_default_stubs(true)
        .bytes(".")
        .btree_map(".dwell.v1.Message.headers")
        .btree_map(".dwell.v1.Message.header_types")
        .btree_map(".dwell.v1.Binding.headers")
        .btree_map(".dwell.v1.Binding.header_types")
        .btree_map(".dwell.v1.Failure.metadata")
        .btree_map(".dwell.v1.Filter.headers")
        .btree_map(".dwell.v1.ListSchedulesRequest.headers")
        .btree_map(".dwell.v1.PushSettings.headers")
        .btree_map(".dwell.v1.User.namespaces")
        .btree_map(".dwell.peer.v1.AnnounceResponse.compaction_pressure")
        .btree_map(".externalscaler.ScaledObjectRef.scalerMetadata")
        .skip_protoc_run()
        .compile_fds_with_config(descriptors, types)?;
    Ok(())
}

/// Generates the call of `operations!` in `src/api/operation.rs`, with the signature of each RPC that a broker serves.
fn operations_macro(descriptors: &tonic_prost_build::FileDescriptorSet) -> String {
    let payload = |name: &str, is_stream: bool| {
        let name = name.replace(".dwell.v1.", "v1::").replace(".dwell.peer.v1.", "peer::");
        if is_stream { format!("MessageStream<{name}>") } else { name }
    };
    let mut rows = Vec::new();
    let is_routed = |package: &str, service: &str| package == "dwell.v1" || service == "Partitions";
    for file in &descriptors.file {
        for service in file.service.iter().filter(|service| is_routed(file.package(), service.name())) {
            for method in &service.method {
                let request = payload(method.input_type(), method.client_streaming());
                let response = payload(method.output_type(), method.server_streaming());
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                rows.push(format!("{path:?}({request}) -> {response};"));
            }
        }
    }
    format!("operations! {{ {} }}", rows.join("\n"))
}
