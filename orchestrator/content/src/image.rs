//! Converts between blobs and the archives of `docker save` and `docker load`.
//!
//! An image is a list of blobs: its configuration, then its uncompressed layers. The configuration
//! has the digests of the layers, so its own digest identifies the whole image, whichever image
//! store it came from.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, BufReader, Read, Write};
use std::str::FromStr;

use orch_units::{Blob, Digest};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{Store, digest_of, invalid, isolation};

/// Limit of a configuration, and of an archive's `manifest.json`.
const MAX_JSON_BYTES: u64 = 8 << 20;
/// containerd's store does not download a layer that it has unpacked already, and cannot export it.
const INCOMPLETE: &str = "the engine exported an incomplete image. With containerd's image store, \
    that happens if it shares a layer with a loaded image: push it from another engine";
const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
const ZSTD_MAGIC: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];

/// `OS/ARCHITECTURE[/VARIANT]`: which image of a multi-platform one is meant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct Platform {
    os: String,
    architecture: String,
    variant: Option<String>,
}

impl Platform {
    /// That of a node or an engine, which may use the kernel's name for its architecture.
    pub fn of_machine(os: &str, architecture: &str) -> Self {
        Self {
            os: os.to_owned(),
            architecture: canonical_architecture(architecture).to_owned(),
            variant: None,
        }
    }

    /// The parameter `platform` of an export. Engines before API 1.48 ignore it.
    pub fn to_json(&self) -> String {
        let mut value = json!({"os": self.os, "architecture": self.architecture});
        if let Some(variant) = &self.variant {
            value["variant"] = json!(variant);
        }
        value.to_string()
    }

    /// Whether it is `OS/ARCHITECTURE` of a stored image, which has no variant.
    pub fn matches(&self, stored: &str) -> bool {
        stored.split_once('/') == Some((&self.os, canonical_architecture(&self.architecture)))
    }
}

fn canonical_architecture(architecture: &str) -> &str {
    match architecture {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

impl FromStr for Platform {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = Vec::from_iter(text.split('/'));
        match parts[..] {
            [os, architecture] | [os, architecture, _] if !parts.contains(&"") => Ok(Self {
                os: os.to_owned(),
                architecture: architecture.to_owned(),
                variant: parts.get(2).map(|variant| (*variant).to_owned()),
            }),
            _ => Err(format!(
                "invalid platform \"{text}\": expected OS/ARCHITECTURE[/VARIANT]"
            )),
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        match &self.variant {
            Some(variant) => write!(f, "/{variant}"),
            None => Ok(()),
        }
    }
}

/// The manifest of an image, or an index of manifests.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Manifest {
    /// The configuration, unless this is an index.
    pub config: Option<Descriptor>,
    /// The layers as they are compressed, the lowest first.
    pub layers: Vec<Descriptor>,
    /// The entries of an index.
    pub manifests: Vec<Descriptor>,
}

impl Manifest {
    /// Parses it.
    pub fn read(content: &mut dyn Read) -> io::Result<Self> {
        Ok(serde_json::from_reader(BufReader::new(
            content.take(MAX_JSON_BYTES),
        ))?)
    }
}

/// A reference to a blob in a [`Manifest`].
#[derive(Debug, Deserialize)]
pub struct Descriptor {
    /// The blob's digest.
    pub digest: Digest,
    platform: Option<Platform>,
}

impl Descriptor {
    /// Whether this entry of an index may be for a platform.
    pub fn is_for(&self, wanted: &Platform) -> bool {
        self.platform.as_ref().is_none_or(|own| {
            let variants = own.variant.as_ref().zip(wanted.variant.as_ref());
            wanted.matches(&format!("{}/{}", own.os, own.architecture))
                && variants.is_none_or(|(own, wanted)| own == wanted)
        })
    }
}

/// The parts of an image's configuration that orchd needs.
#[derive(Debug, Deserialize)]
pub struct Config {
    /// Such as `linux`.
    pub os: String,
    /// Such as `amd64`.
    pub architecture: String,
    rootfs: RootFs,
    #[serde(default)]
    config: Value,
}

#[derive(Debug, Deserialize)]
struct RootFs {
    #[serde(default)]
    diff_ids: Option<Vec<Digest>>,
}

impl Config {
    /// Reads the configuration with this digest.
    pub fn read(store: &Store, id: &Digest) -> io::Result<Self> {
        let file = BufReader::new(store.open(id)?.take(MAX_JSON_BYTES));
        serde_json::from_reader(file)
            .map_err(|error| invalid(format!("{id} is not an image configuration: {error}")))
    }

    /// The paths of its `VOLUME` instructions.
    pub fn volumes(&self) -> Vec<String> {
        let volumes = self.config["Volumes"].as_object().into_iter().flatten();
        volumes.map(|(path, _)| path.clone()).collect()
    }

    /// The digests of the uncompressed layers, the lowest first.
    pub fn layers(&self) -> &[Digest] {
        self.rootfs.diff_ids.as_deref().unwrap_or_default()
    }
}

/// The blobs of an image that is completely in the store.
pub fn blobs(store: &Store, id: &Digest) -> io::Result<Vec<Blob>> {
    let config = Config::read(store, id)?;
    let find = |digest| {
        let missing = || {
            io::Error::new(
                io::ErrorKind::NotFound,
                format!("layer {digest} is missing"),
            )
        };
        store.retain(digest).ok_or_else(missing)
    };
    [id].into_iter().chain(config.layers()).map(find).collect()
}

/// Stores the files of an archive from `docker save`, and returns the image's ID. Skips files whose
/// names are digests for which `is_known` holds. Releases all but the configuration and the layers.
pub fn ingest(
    store: &Store,
    archive: &mut dyn Read,
    is_known: impl Fn(&Digest) -> bool,
) -> io::Result<Digest> {
    let (mut files, mut manifest) = (BTreeMap::new(), Value::Null);
    for entry in tar::Archive::new(archive).entries()? {
        let entry = entry?;
        let name = entry.path()?.to_string_lossy().into_owned();
        let named = name
            .strip_prefix("blobs/sha256/")
            .and_then(Digest::from_hex);
        if name == "manifest.json" {
            manifest = serde_json::from_reader(BufReader::new(entry.take(MAX_JSON_BYTES)))?;
        } else if let Some(digest) = named.filter(&is_known) {
            files.insert(name, digest);
        } else if entry.header().entry_type().is_file() {
            files.insert(name, store.add(&mut decompressed(entry)?)?.digest);
        }
    }
    let config = manifest[0]["Config"]
        .as_str()
        .and_then(|name| files.get(name));
    let id = original(store, *config.ok_or_else(|| invalid(INCOMPLETE))?)?;
    let config = Config::read(store, &id)?;
    for digest in files.values() {
        if *digest != id && !config.layers().contains(digest) {
            store.release(digest);
        }
    }
    Ok(id)
}

/// The ID that a stored configuration had before its [`isolation`]. Stores the original
/// configuration, and releases the isolated one.
pub fn original(store: &Store, id: Digest) -> io::Result<Digest> {
    let config = Config::read(store, &id)?;
    if !config.layers().first().is_some_and(isolation::is_added) {
        return Ok(id);
    }
    let text = isolation::remove(&read_text(store, &id)?);
    store.release(&id);
    Ok(store.add(&mut text.as_bytes())?.digest)
}

/// Reads and verifies a configuration: once it is edited, nobody else can.
fn read_text(store: &Store, id: &Digest) -> io::Result<String> {
    let text = io::read_to_string(store.open(id)?.take(MAX_JSON_BYTES))?;
    if digest_of(&mut text.as_bytes())?.digest != *id {
        return Err(invalid(format!("the image configuration {id} is corrupt")));
    }
    Ok(text)
}

/// containerd's store exports layers as the registry or the builder compressed them.
pub fn decompressed<'a>(file: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut file = BufReader::new(file);
    let mut magic = Vec::new();
    file.by_ref().take(4).read_to_end(&mut magic)?;
    let (is_gzip, is_zstd) = (magic.starts_with(GZIP_MAGIC), magic == ZSTD_MAGIC);
    let file = io::Cursor::new(magic).chain(file);
    Ok(match (is_gzip, is_zstd) {
        (true, _) => Box::new(flate2::bufread::MultiGzDecoder::new(file)),
        (_, true) => Box::new(Zstd {
            input: file,
            frame: None,
        }),
        (false, false) => Box::new(file),
    })
}

/// Decodes all frames of a Zstandard stream. Layers in the `zstd:chunked` format have many.
struct Zstd<R> {
    input: R,
    frame: Option<ruzstd::decoding::FrameDecoder>,
}

impl<R: io::BufRead> Read for Zstd<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
        use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
        loop {
            if let Some(frame) = &mut self.frame {
                while !frame.is_finished() && frame.can_collect() == 0 {
                    let strategy = BlockDecodingStrategy::UptoBlocks(1);
                    frame
                        .decode_blocks(&mut self.input, strategy)
                        .map_err(io::Error::other)?;
                }
                match frame.read(buffer)? {
                    0 => self.frame = None,
                    length => return Ok(length),
                }
            }
            if self.input.fill_buf()?.is_empty() {
                return Ok(0);
            }
            let mut frame = FrameDecoder::new();
            match frame.reset(&mut self.input) {
                Ok(()) => self.frame = Some(frame),
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => {
                    io::copy(
                        &mut self.input.by_ref().take(length.into()),
                        &mut io::sink(),
                    )?;
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
    }
}

/// An image for `docker load`.
#[derive(Debug, Clone)]
pub struct Archive {
    /// The name that it gets.
    pub name: String,
    /// Its configuration and layers.
    pub blobs: Vec<Blob>,
    /// The number of leading layers whose files are left out. The engine must already have them.
    pub omitted: usize,
    /// Whether it gets the layer of [`isolation`].
    pub is_isolated: bool,
}

/// Writes an archive that both image stores load.
pub fn write_archive(store: &Store, image: &Archive, out: &mut dyn Write) -> io::Result<()> {
    let (name, blobs) = (&image.name, &image.blobs);
    let (original, stored) = blobs
        .split_first()
        .ok_or_else(|| invalid("the image is empty"))?;
    let (mut text, mut added) = (read_text(store, &original.digest)?, None);
    if image.is_isolated
        && let Some(isolated) = isolation::add(&text)
    {
        (text, added) = (isolated, Some(isolation::layer()));
    }
    let config = &digest_of(&mut text.as_bytes())?;
    let layers = Vec::from_iter(added.iter().chain(stored).copied());
    let path = |blob: &Blob| format!("blobs/sha256/{}", blob.digest.hex());
    let descriptor = |kind: &str, blob: &Blob| {
        let media_type = format!("application/vnd.oci.image.{kind}");
        json!({"mediaType": media_type, "digest": blob.digest, "size": blob.size})
    };
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": descriptor("config.v1+json", config),
        "layers": Vec::from_iter(layers.iter().map(|layer| descriptor("layer.v1.tar", layer))),
    });
    let manifest_blob = digest_of(&mut manifest.to_string().as_bytes())?;
    let mut indexed = descriptor("manifest.v1+json", &manifest_blob);
    indexed["annotations"] = json!({"io.containerd.image.name": name});
    let layer_paths: Vec<String> = layers.iter().map(path).collect();
    let classic = json!([{"Config": path(config), "RepoTags": [name], "Layers": layer_paths}]);

    let mut archive = tar::Builder::new(out);
    let mut append = |name: &str, size: u64, content: &mut dyn Read| {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        archive.append_data(&mut header, name, content)
    };
    append(&path(config), config.size, &mut text.as_bytes())?;
    if let Some(layer) = added {
        append(
            &path(&layer),
            layer.size,
            &mut io::Cursor::new(isolation::LAYER),
        )?;
    }
    let files = stored.iter().skip(image.omitted);
    for (name, blob) in BTreeMap::from_iter(files.map(|blob| (path(blob), blob))) {
        let mut file = BufReader::with_capacity(1 << 18, store.open(&blob.digest)?);
        append(&name, blob.size, &mut file)?;
    }
    for (name, value) in [
        (path(&manifest_blob).as_str(), manifest),
        ("oci-layout", json!({"imageLayoutVersion": "1.0.0"})),
        (
            "index.json",
            json!({"schemaVersion": 2, "manifests": [indexed]}),
        ),
        ("manifest.json", classic),
    ] {
        let text = value.to_string();
        append(name, text.len() as u64, &mut text.as_bytes())?;
    }
    archive.finish()
}
