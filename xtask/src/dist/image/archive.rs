//! Writes a container image as an archive in the OCI format, with one layer.
//!
//! All parts are blobs, named after their SHA-256. `index.json` names the manifest, which names the configuration and
//! the layer. Docker before version 25 reads `manifest.json` instead.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::Result;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::dist::tree::{Tree, gz};

const NAME: &str = "cleave";

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIGURATION: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

/// Description of an image.
pub struct Image<'a> {
    pub version: &'a str,
    /// Architecture of the binary, such as `amd64`.
    pub architecture: &'a str,
    /// Settings of the containers: the property `config` in OCI's specification of the configuration.
    pub settings: Value,
    /// Modification time of every file, in seconds since 1970.
    pub time: u64,
}

impl Image<'_> {
    /// Packs an image with these files. `stage` is an empty folder.
    pub fn pack(&self, files: &Tree, stage: &Tree) -> Result<Vec<u8>> {
        let layer = files.tar("", self.time)?;
        let created =
            humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(self.time)).to_string();
        let configuration = json!({
            "created": created,
            "architecture": self.architecture,
            "os": "linux",
            "config": self.settings,
            "rootfs": {"type": "layers", "diff_ids": [digest(&layer)]},
            "history": [{"created": created, "created_by": "cargo xtask image"}],
        });
        let layer = add_blob(stage, LAYER, &gz(&layer)?)?;
        let configuration = add_blob(stage, CONFIGURATION, configuration.to_string().as_bytes())?;
        let tag = format!("{NAME}:{}", self.version);
        let for_docker = json!([{
            "Config": blob_path(&configuration),
            "RepoTags": [tag],
            "Layers": [blob_path(&layer)],
        }]);
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": configuration,
            "layers": [layer],
        });
        let mut manifest = add_blob(stage, MANIFEST, manifest.to_string().as_bytes())?;
        manifest["platform"] = json!({"architecture": self.architecture, "os": "linux"});
        manifest["annotations"] = json!({
            "org.opencontainers.image.ref.name": self.version,
            // The name that Docker, Podman and Kubernetes give to an image without a registry.
            "io.containerd.image.name": format!("docker.io/library/{tag}"),
        });
        let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [manifest]});
        stage.add("index.json", index.to_string())?;
        stage.add("manifest.json", for_docker.to_string())?;
        stage.add("oci-layout", json!({"imageLayoutVersion": "1.0.0"}).to_string())?;
        stage.tar("", self.time)
    }
}

/// Adds a blob and returns its descriptor.
fn add_blob(stage: &Tree, media_type: &str, content: &[u8]) -> Result<Value> {
    let descriptor = json!({"mediaType": media_type, "digest": digest(content), "size": content.len()});
    stage.add(&blob_path(&descriptor), content)?;
    Ok(descriptor)
}

/// Returns the path of a blob in the archive.
fn blob_path(descriptor: &Value) -> String {
    let digest = descriptor["digest"].as_str().unwrap_or_default();
    format!("blobs/{}", digest.replace(':', "/"))
}

/// Returns the SHA-256 in the form `sha256:…`.
fn digest(content: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(content)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;
    use std::io::Read;

    use super::*;

    fn pack(name: &str) -> Vec<u8> {
        let folder = std::env::temp_dir().join(format!("xtask-image-{name}-{}", std::process::id()));
        let files = Tree::new(folder.join("files")).unwrap();
        files.add_program("usr/bin/cleave", "program").unwrap();
        files.add_shared_folder("data").unwrap();
        let image = Image {
            version: "1.2.3",
            architecture: "amd64",
            settings: json!({"Entrypoint": ["/usr/bin/cleave"]}),
            time: 1_000,
        };
        let packed = image.pack(&files, &Tree::new(folder.join("stage")).unwrap());
        fs::remove_dir_all(folder).unwrap();
        packed.unwrap()
    }

    #[test]
    fn index_leads_to_the_files_through_digests() {
        let packed = pack("one");
        assert_eq!(packed, pack("other"), "it is reproducible");
        let mut parts = BTreeMap::new();
        for entry in tar::Archive::new(packed.as_slice()).entries().unwrap() {
            let mut entry = entry.unwrap();
            let mut content = Vec::new();
            entry.read_to_end(&mut content).unwrap();
            parts.insert(entry.path().unwrap().display().to_string(), content);
        }
        let blob = |descriptor: &Value| {
            let content = &parts[&blob_path(descriptor)];
            assert_eq!(descriptor["digest"], digest(content));
            assert_eq!(descriptor["size"], content.len());
            content.as_slice()
        };
        let json = |content: &[u8]| serde_json::from_slice::<Value>(content).unwrap();
        let index = json(&parts["index.json"]);
        let manifest = json(blob(&index["manifests"][0]));
        let configuration = json(blob(&manifest["config"]));
        assert_eq!(configuration["created"], "1970-01-01T00:16:40Z");
        assert_eq!(configuration["config"]["Entrypoint"][0], "/usr/bin/cleave");
        let mut layer = Vec::new();
        let mut unpacked = flate2::read::GzDecoder::new(blob(&manifest["layers"][0]));
        unpacked.read_to_end(&mut layer).unwrap();
        assert_eq!(configuration["rootfs"]["diff_ids"][0], digest(&layer));
        let mut files = Vec::new();
        for entry in tar::Archive::new(layer.as_slice()).entries().unwrap() {
            let entry = entry.unwrap();
            let path = String::from_utf8(entry.path_bytes().into_owned()).unwrap();
            files.push((path, entry.header().mode().unwrap()));
        }
        let expected = [
            ("data/", 0o1777),
            ("usr/", 0o755),
            ("usr/bin/", 0o755),
            ("usr/bin/cleave", 0o755),
        ];
        assert_eq!(files, expected.map(|(path, mode)| (path.to_owned(), mode)));
    }
}
