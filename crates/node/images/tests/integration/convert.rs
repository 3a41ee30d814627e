//! Tests the layer formats in saved archives.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use crate::support::{Archive, image, store};
use gantry_images::oci::{Compression, Index, Manifest};
use gantry_model::digest::Digest;

fn compress(tar: Vec<u8>, compression: Compression) -> Vec<u8> {
    match compression {
        Compression::Gzip => {
            let mut out = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            out.write_all(&tar).and_then(|()| out.finish()).expect("gzip")
        }
        Compression::Zstd => zstd::encode_all(tar.as_slice(), 1).expect("zstd"),
        _ => tar,
    }
}

#[test]
fn all_layers_of_a_saved_image_have_the_same_compression() {
    let formats = [Compression::None, Compression::Gzip, Compression::Zstd];
    for pair in formats.iter().flat_map(|lower| formats.map(|upper| [*lower, upper])) {
        let (_dir, from) = store();
        let layer = |name, format| compress(Archive::new().file(name, b"x").done(), format);
        let id = image(&from, vec![layer("a", pair[0]), layer("b", pair[1])], None);
        let (before, mut saved) = (from.image(&id).expect("image").record, Vec::new());
        from.save(&[id.to_string()], &mut saved).expect("save");
        assert_eq!(from.image(&id).expect("image").record, before);

        let mut files = BTreeMap::<String, Vec<u8>>::new();
        for mut entry in tar::Archive::new(saved.as_slice()).entries().expect("entries").flatten() {
            let path = entry.path().expect("path").display().to_string();
            entry.read_to_end(files.entry(path).or_default()).expect("content");
        }
        let blob = |digest: Digest| &files[&format!("blobs/sha256/{}", digest.hex())];
        let index: Index = serde_json::from_slice(&files["index.json"]).expect("index");
        let manifest: Manifest = serde_json::from_slice(blob(index.manifests[0].digest)).expect("manifest");
        let expected = if pair == [Compression::None; 2] { Compression::None } else { Compression::Gzip };
        for layer in manifest.layers {
            assert_eq!(Compression::detect(blob(layer.digest)), expected, "{pair:?}");
            assert_eq!(Some(layer.media_type.as_str()), expected.layer_media_type(), "{pair:?}");
        }
        let (_other, to) = store();
        assert_eq!(to.load(saved.as_slice(), &[]).expect("load")[0].image, id);
    }
}
