//! Creates the folders that a pod mounts, with the owners and modes that a kubelet gives them.
//!
//! Not here: the content of their files (`contents.rs`).

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::contents;
use crate::json::{items, text};
use crate::{Cluster, api};

/// What `fsGroup` adds to the mode of a volume: the group may write, and new files belong to it.
const GROUP_MODE: u32 = 0o2770;

pub(super) struct Mount {
    pub(super) source: PathBuf,
    pub(super) target: String,
    pub(super) is_read_only: bool,
}

/// Returns the mounts of a new pod. Fails as long as an object is missing that it needs.
pub(super) fn prepare(cluster: &Cluster, pod: &Value) -> Result<Vec<Mount>> {
    let folder = cluster.folder.pod(text(&pod["metadata"]["name"]));
    // An earlier pod may have had this name.
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder)?;

    let mut mounts = vec![Mount {
        source: cluster.folder.hosts(),
        target: "/etc/hosts".to_owned(),
        is_read_only: true,
    }];
    for mount in items(&pod["spec"]["containers"][0]["volumeMounts"]) {
        let name = text(&mount["name"]);
        let source = folder.join("volumes").join(name);
        let prepared = prepare_mount(cluster, pod, mount, source);
        mounts.push(prepared.with_context(|| format!("the volume `{name}`"))?);
    }
    Ok(mounts)
}

/// `source` is the folder for a volume that ends with its pod.
fn prepare_mount(cluster: &Cluster, pod: &Value, mount: &Value, mut source: PathBuf) -> Result<Mount> {
    ensure!(mount["subPath"].is_null(), "the stand-in does not know subPath");
    let volume = items(&pod["spec"]["volumes"]).find(|volume| volume["name"] == mount["name"]);
    let volume = volume.context("the pod does not define it")?;
    let mut is_read_only = mount["readOnly"] == true;

    if let Some(name) = volume["persistentVolumeClaim"]["claimName"].as_str() {
        let claim = api::find(&cluster.objects.claims, text(&pod["metadata"]["namespace"]), name);
        let uid = claim.and_then(|claim| claim.metadata.uid.clone());
        source = cluster.folder.claim(&uid.context("its claim does not exist")?);
        create_writable(&source, 0o755, pod)?;
    } else if volume["emptyDir"].is_object() {
        create_writable(&source, 0o777, pod)?;
    } else {
        is_read_only = true;
        fs::create_dir_all(&source)?;
        for (name, content) in contents::files(cluster, pod, volume)? {
            fs::write(source.join(name), content)?;
        }
    }

    Ok(Mount {
        source,
        target: text(&mount["mountPath"]).to_owned(),
        is_read_only,
    })
}

/// Creates a folder that belongs to root, and to the `fsGroup` of the pod if it has one.
fn create_writable(folder: &Path, mode: u32, pod: &Value) -> Result<()> {
    let group = pod["spec"]["securityContext"]["fsGroup"].as_u64();
    let group = group.map(u32::try_from).transpose()?;
    let mode = if group.is_some() { mode | GROUP_MODE } else { mode };

    fs::create_dir_all(folder)?;
    chown(folder, None, group)?;
    Ok(fs::set_permissions(folder, Permissions::from_mode(mode))?)
}
