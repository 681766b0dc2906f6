//! Reads from containerd what the Engine API does not tell about its image store: where an image
//! came from, where the store is, and images that the engine cannot export. It changes nothing.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use bollard::models::SystemInfo;
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http::uri::PathAndQuery;
use orch_content::image::{self, Config, Manifest, Platform};
use orch_content::{Blob, Digest, Store, pipe};
use orch_core::objects::ImageRef;
use prost::Message;
use tonic::client::Grpc;
use tonic::transport::Endpoint;
use tonic::{Request, Streaming};
use tonic_prost::ProstCodec;

const LIST: &str = "/containerd.services.content.v1.Content/List";
const READ: &str = "/containerd.services.content.v1.Content/Read";
const PLUGINS: &str = "/containerd.services.introspection.v1.Introspection/Plugins";
/// Each pull and push labels the blobs with this prefix and the registry's host, without its port.
/// The value lists the repositories.
const SOURCE: &str = "containerd.io/distribution.source.";

/// The containerd that has an engine's images. Its calls have no timeout.
#[derive(Debug, Clone)]
pub(super) struct Containerd {
    socket: String,
    namespace: String,
    snapshotter: String,
    platform: Platform,
}

/// Whether an engine keeps its images in containerd's store.
pub(super) fn has_images(info: &SystemInfo) -> bool {
    let mut status = info.driver_status.iter().flatten().flatten();
    status.any(|word| word.starts_with("io.containerd.snapshotter"))
}

impl Containerd {
    /// `None` for the classic store, and before Engine 27, which does not name its containerd.
    pub fn of(info: &SystemInfo) -> Option<Self> {
        if !has_images(info) {
            return None;
        }
        let containerd = info.containerd.clone()?;
        let platform = format!("{}/{}", info.os_type.as_ref()?, info.architecture.as_ref()?);
        Some(Self {
            socket: containerd.address?.trim_start_matches("unix://").to_owned(),
            namespace: containerd.namespaces?.containers?,
            snapshotter: info.driver.clone()?,
            platform: platform.parse().ok()?,
        })
    }

    /// The directories of blobs and of unpacked layers.
    pub async fn directories(&self) -> io::Result<Vec<PathBuf>> {
        let filters = vec![
            "type==io.containerd.content.v1".to_owned(),
            format!(
                "type==io.containerd.snapshotter.v1,id=={}",
                self.snapshotter
            ),
        ];
        let PluginList { plugins } = self.first(PLUGINS, filters).await?;
        let roots = plugins
            .iter()
            .filter_map(|plugin| plugin.exports.get("root"));
        Ok(roots.map(PathBuf::from).collect())
    }

    /// Whether the image with this ID was pulled from a repository, or pushed there.
    pub async fn is_from(&self, id: &str, repository: &str) -> io::Result<bool> {
        let found = self.find(vec![format!("digest=={id}")]).await?;
        let blob = found.ok_or(io::ErrorKind::NotFound)?;
        Ok(has_source(&blob.labels, repository))
    }

    /// Copies an image into `store`. Unlike the engine, it takes each layer in any compression.
    pub async fn export(
        &self,
        id: Digest,
        platform: Option<&Platform>,
        store: &Store,
    ) -> io::Result<Vec<Blob>> {
        let manifest = self
            .manifest(id, platform.unwrap_or(&self.platform))
            .await?;
        let id = manifest.config.ok_or(io::ErrorKind::InvalidData)?.digest;
        self.copy(id.to_string(), store).await?;
        let (id, config) = on_disk(store, move |store| {
            let original = image::original(store, id)?;
            Ok((original, Config::read(store, &id)?))
        })
        .await?;
        let actual = format!("{}/{}", config.os, config.architecture);
        if platform.is_some_and(|wanted| !wanted.matches(&actual)) {
            return Err(io::Error::other(format!("the image is for {actual}")));
        }
        for (&layer, listed) in config.layers().iter().zip(manifest.layers) {
            if on_disk(store, move |store| Ok(store.retain(&layer).is_some())).await? {
                continue;
            }
            let forms = vec![
                format!("digest=={layer}"),
                format!("digest=={}", listed.digest),
                format!("labels.\"containerd.io/uncompressed\"=={layer}"),
            ];
            if let Some(blob) = self.find(forms).await? {
                self.copy(blob.digest, store).await?;
            }
        }
        on_disk(store, move |store| image::blobs(store, &id)).await
    }

    /// Follows indexes to a manifest for the platform that the store has.
    async fn manifest(&self, id: Digest, platform: &Platform) -> io::Result<Manifest> {
        let mut candidates = vec![id];
        while let Some(digest) = candidates.pop() {
            let Some(blob) = self.find(vec![format!("digest=={digest}")]).await? else {
                continue;
            };
            let manifest = self.read(blob.digest, Manifest::read).await?;
            if manifest.config.is_some() {
                return Ok(manifest);
            }
            let entries = manifest.manifests.iter().rev();
            let fitting = entries.filter(|entry| entry.is_for(platform));
            candidates.extend(fitting.map(|entry| entry.digest));
        }
        Err(io::Error::other(format!("it has no image for {platform}")))
    }

    async fn copy(&self, digest: String, store: &Store) -> io::Result<Blob> {
        let store = store.clone();
        self.read(digest, move |blob| {
            store.add(&mut image::decompressed(blob)?)
        })
        .await
    }

    async fn read<T: Send + 'static>(
        &self,
        digest: String,
        consume: impl FnOnce(&mut dyn io::Read) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let chunks: Streaming<Chunk> = self.call(READ, ReadRequest { digest }).await?;
        pipe::consume(chunks.map_ok(|chunk| chunk.data), consume).await
    }

    /// A blob that matches one of the filters.
    async fn find(&self, filters: Vec<String>) -> io::Result<Option<BlobInfo>> {
        let BlobList { blobs } = self.first(LIST, filters).await?;
        Ok(blobs.into_iter().next())
    }

    async fn first<R: Message + Default + 'static>(
        &self,
        method: &'static str,
        filters: Vec<String>,
    ) -> io::Result<R> {
        let mut responses: Streaming<R> = self.call(method, Query { filters }).await?;
        let first = responses.message().await.map_err(io::Error::other)?;
        Ok(first.unwrap_or_default())
    }

    async fn call<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        method: &'static str,
        message: Q,
    ) -> io::Result<Streaming<R>> {
        let calling = async {
            let endpoint = Endpoint::from_shared(format!("unix://{}", self.socket))?;
            let mut client = Grpc::new(endpoint.connect().await?);
            client.ready().await?;
            let mut request = Request::new(message);
            let metadata = request.metadata_mut();
            metadata.insert("containerd-namespace", self.namespace.parse()?);
            let (path, codec) = (
                PathAndQuery::from_static(method),
                ProstCodec::<Q, R>::default(),
            );
            anyhow::Ok(
                client
                    .server_streaming(request, path, codec)
                    .await?
                    .into_inner(),
            )
        };
        calling.await.map_err(|error| {
            io::Error::other(format!(
                "cannot ask containerd at {}: {error:#}",
                self.socket
            ))
        })
    }
}

async fn on_disk<T: Send + 'static>(
    store: &Store,
    work: impl FnOnce(&Store) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let store = store.clone();
    tokio::task::spawn_blocking(move || work(&store)).await?
}

/// Whether a blob's labels name a repository, which is normalized as in [`ImageRef`].
fn has_source(labels: &BTreeMap<String, String>, repository: &str) -> bool {
    let (registry, path) = repository.split_at(repository.find('/').unwrap_or(0));
    let host = match registry.rsplit_once(':') {
        Some((host, _port)) if !registry.ends_with(']') => host,
        Some(_) | None => registry,
    };
    let wanted = format!("{}{path}", host.trim_matches(['[', ']']));
    labels.iter().any(|(key, paths)| {
        key.strip_prefix(SOURCE).is_some_and(|host| {
            let mut names = paths.split(',').map(|path| format!("{host}/{path}"));
            names.any(|name| ImageRef::parse(&name).repository == wanted)
        })
    })
}

// The fields that orchd needs of the messages in `content.proto` and `introspection.proto`.

#[derive(Message)]
struct Query {
    #[prost(string, repeated, tag = "1")]
    filters: Vec<String>,
}

#[derive(Message)]
struct BlobList {
    #[prost(message, repeated, tag = "1")]
    blobs: Vec<BlobInfo>,
}

#[derive(Message)]
struct BlobInfo {
    #[prost(string, tag = "1")]
    digest: String,
    #[prost(btree_map = "string, string", tag = "5")]
    labels: BTreeMap<String, String>,
}

#[derive(Message)]
struct ReadRequest {
    #[prost(string, tag = "1")]
    digest: String,
}

#[derive(Message)]
struct Chunk {
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
}

#[derive(Message)]
struct PluginList {
    #[prost(message, repeated, tag = "1")]
    plugins: Vec<Plugin>,
}

#[derive(Message)]
struct Plugin {
    #[prost(btree_map = "string, string", tag = "5")]
    exports: BTreeMap<String, String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_label_matches_only_its_own_repositories() {
        for (host, paths, image, expected) in [
            ("docker.io", "library/redis", "redis:7", true),
            ("docker.io", "library/redis,me/app", "me/app", true),
            ("docker.io", "library/redis", "app", false),
            (
                "reg.example",
                "team/app",
                "reg.example:5000/team/app:1",
                true,
            ),
            ("reg.example", "team/app", "team/app", false),
            ("fd00::1", "app", "[fd00::1]:5000/app", true),
            ("fd00::1", "app", "[fd00::1]/app", true),
        ] {
            let labels = BTreeMap::from([(format!("{SOURCE}{host}"), paths.to_owned())]);
            let repository = ImageRef::parse(image).repository;
            assert_eq!(has_source(&labels, repository), expected, "{image}");
        }
    }
}
