//! The files of the audit log: `NAME.log`, and the older `NAME.log.1`, `NAME.log.2` and so on.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use orch_api_types::orch::AuditRecord;
use orchd_trust::durable;

/// Bytes at the end of a file that hold several records of any size.
const TAIL: u64 = 64 << 10;

/// Files that take turns.
#[derive(Debug, Clone, Copy)]
pub(super) struct Series {
    name: &'static str,
    files: usize,
    /// Bytes after which the next file begins.
    size: u64,
}

/// About 250,000 records.
pub(super) const CHANGES: Series = Series {
    name: "changes",
    files: 16,
    size: 4 << 20,
};
pub(super) const REFUSALS: Series = Series {
    name: "refusals",
    files: 2,
    size: 4 << 20,
};

impl Series {
    fn path(self, directory: &Path, age: usize) -> PathBuf {
        match age {
            0 => directory.join(format!("{}.log", self.name)),
            _ => directory.join(format!("{}.log.{age}", self.name)),
        }
    }
}

pub(super) struct Writer {
    directory: PathBuf,
    series: Series,
    file: Option<File>,
}

impl Writer {
    pub(super) fn new(directory: &Path, series: Series) -> Self {
        Self {
            directory: directory.to_owned(),
            series,
            file: None,
        }
    }

    pub(super) fn append(&mut self, record: &AuditRecord) -> io::Result<()> {
        // After an error, or if somebody has deleted the file, it is opened again.
        let open = self
            .file
            .take()
            .filter(|file| file.metadata().is_ok_and(|it| it.nlink() > 0));
        let mut file = open.map_or_else(|| self.open(), Ok)?;
        if file.metadata()?.len() >= self.series.size {
            self.rotate()?;
            file = self.open()?;
        }
        let mut line = serde_json::to_vec(record)?;
        line.push(b'\n');
        file.write_all(&line)?;
        self.file = Some(file);
        Ok(())
    }

    fn open(&self) -> io::Result<File> {
        durable::create_dir(&self.directory)?;
        let mut options = OpenOptions::new();
        options.read(true).append(true).create(true).mode(0o600);
        let mut file = options.open(self.series.path(&self.directory, 0))?;
        // A crash or a full disk may have left half a line.
        let mut last = *b"\n";
        if let Some(end) = file.metadata()?.len().checked_sub(1) {
            file.read_exact_at(&mut last, end)?;
        }
        if last != *b"\n" {
            file.write_all(b"\n")?;
        }
        Ok(file)
    }

    fn rotate(&self) -> io::Result<()> {
        let path = |age| self.series.path(&self.directory, age);
        for age in (1..self.series.files).rev() {
            missing_as_default(fs::rename(path(age - 1), path(age)))?;
        }
        Ok(())
    }
}

fn missing_as_default<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        result => result,
    }
}

/// The records that a reader wants. An empty text matches all.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    /// The earliest time, as records have it.
    pub since: String,
    /// The latest time.
    pub until: String,
    /// A whole caller such as `token:ci`, or one of its parts.
    pub caller: String,
    /// A whole action such as `service.update`, or one of its parts.
    pub action: String,
    /// The beginning of an object's name.
    pub object: String,
    pub result: String,
    /// The whole name of the node that got the request.
    pub node: String,
    pub limit: usize,
}

impl Filter {
    fn fits(&self, record: &AuditRecord) -> bool {
        let has = |text: &str, separator, wanted: &str| {
            wanted.is_empty() || text == wanted || text.split(separator).any(|part| part == wanted)
        };
        has(&record.caller, ':', &self.caller)
            && has(&record.action, '.', &self.action)
            && has(&record.node, ' ', &self.node)
            && has(&record.result, ' ', &self.result)
            && record
                .object
                .split(',')
                .any(|name| name.starts_with(&self.object))
    }

    /// Looks only at the time, with which each line begins, because parsing takes much longer.
    fn covers(&self, line: &str) -> bool {
        let time = time_of(line);
        *time >= *self.since && (self.until.is_empty() || *time <= *self.until)
    }
}

fn time_of(line: &str) -> &str {
    line.split('"').nth(3).unwrap_or_default()
}

/// The newest first. With all of them open, a rotation neither hides nor repeats one.
fn open_all(directory: &Path, series: Series) -> io::Result<Vec<File>> {
    let open = |age| missing_as_default(File::open(series.path(directory, age)).map(Some));
    (0..series.files)
        .filter_map(|age| open(age).transpose())
        .collect()
}

/// At most the last `size` bytes of a file.
fn tail(mut file: &File, size: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(size)))?;
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The time of the record that was written last; empty if there is none.
pub(super) fn last_time(directory: &Path, series: Series) -> io::Result<String> {
    for file in open_all(directory, series)? {
        let text = tail(&file, TAIL)?;
        if let Some(record) = text
            .lines()
            .rev()
            .find_map(|line| serde_json::from_str::<AuditRecord>(line).ok())
        {
            return Ok(record.time);
        }
    }
    Ok(String::new())
}

/// The next records after the one with the time `last`, in the order of the files, which also
/// holds if the clock was set back. If that record is not here, those with a later time.
pub(super) fn read_after(
    directory: &Path,
    series: Series,
    last: &str,
    limit: usize,
) -> io::Result<Vec<AuditRecord>> {
    let mut files = open_all(directory, series)?;
    // A reader that keeps up needs only the end of the newest file.
    let places = files.iter().take(1).map(|file| (0, file, TAIL));
    let places = places.chain(
        files
            .iter()
            .enumerate()
            .map(|(age, file)| (age, file, u64::MAX)),
    );
    let mut start = None;
    for (age, file, size) in places.filter(|_| !last.is_empty()) {
        if let Some((_, rest)) = tail(file, size)?.rsplit_once(&format!("{{\"Time\":\"{last}\"")) {
            start = Some((age, rest.to_owned()));
            break;
        }
    }
    let (age, rest) = start.unzip();
    files.truncate(age.unwrap_or(usize::MAX));
    let mut found = Vec::new();
    for text in rest
        .map(Ok)
        .into_iter()
        .chain(files.iter().rev().map(|file| tail(file, u64::MAX)))
    {
        let (text, missing) = (text?, limit - found.len());
        let lines = text
            .lines()
            .filter(|line| age.is_some() || time_of(line) > last);
        found.extend(
            lines
                .filter_map(|line| serde_json::from_str::<AuditRecord>(line).ok())
                .take(missing),
        );
        if found.len() == limit {
            break;
        }
    }
    Ok(found)
}

/// The newest records of a series that fit, the newest first.
pub(super) fn read(
    directory: &Path,
    series: Series,
    filter: &Filter,
) -> io::Result<Vec<AuditRecord>> {
    let mut found = Vec::new();
    for file in open_all(directory, series)? {
        let text = tail(&file, u64::MAX)?;
        let lines = text.lines().rev().filter(|line| filter.covers(line));
        let records = lines.filter_map(|line| serde_json::from_str(line).ok());
        let missing = filter.limit - found.len();
        found.extend(records.filter(|record| filter.fits(record)).take(missing));
        if found.len() == filter.limit {
            break;
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: Series = Series {
        name: "small",
        files: 3,
        size: 2000,
    };

    fn record(number: usize) -> AuditRecord {
        AuditRecord {
            time: format!("{number:05}"),
            caller: ["token:ci", "uid:0"][number % 2].to_owned(),
            ..AuditRecord::default()
        }
    }

    fn times(directory: &Path, filter: Filter) -> Vec<usize> {
        let records = read(directory, SMALL, &filter).unwrap();
        records.iter().map(|it| it.time.parse().unwrap()).collect()
    }

    #[test]
    fn reader_gets_the_newest_records_across_files_without_gaps() {
        let directory = tempfile::tempdir().unwrap();
        let mut writer = Writer::new(directory.path(), SMALL);
        (0..1000).for_each(|number| writer.append(&record(number)).unwrap());
        let all = Filter {
            limit: 1000,
            ..Filter::default()
        };
        let kept = times(directory.path(), all.clone());
        assert!((30..60).contains(&kept.len()), "{}", kept.len());
        assert!(kept.iter().copied().eq((1000 - kept.len()..1000).rev()));
        let some = Filter {
            since: "00975".to_owned(),
            until: "00981".to_owned(),
            caller: "ci".to_owned(),
            ..all
        };
        assert_eq!(times(directory.path(), some), [980, 978, 976]);
    }

    #[test]
    fn copier_continues_across_files_and_after_the_clock_was_set_back() {
        let directory = tempfile::tempdir().unwrap();
        let mut writer = Writer::new(directory.path(), SMALL);
        let written = Vec::from_iter((100..120).chain(0..20).map(record));
        for record in &written {
            writer.append(record).unwrap();
        }
        let after = |last: &str| read_after(directory.path(), SMALL, last, 7).unwrap();
        assert_eq!(after(""), written[..7]);
        for (index, record) in written.iter().enumerate() {
            assert_eq!(
                after(&record.time),
                written[index + 1..written.len().min(index + 8)]
            );
        }
        assert_eq!(after("00117.5"), written[18..20]);
        assert_eq!(last_time(directory.path(), SMALL).unwrap(), "00019");
    }

    #[test]
    fn half_a_line_and_a_deleted_directory_lose_no_later_record() {
        let directory = tempfile::tempdir().unwrap();
        let (directory, all) = (
            directory.path(),
            Filter {
                limit: 9,
                ..Filter::default()
            },
        );
        fs::write(SMALL.path(directory, 0), "{\"Time\":\"0").unwrap();
        let mut writer = Writer::new(directory, SMALL);
        writer.append(&record(1)).unwrap();
        assert_eq!(times(directory, all.clone()), [1]);
        fs::remove_dir_all(directory).unwrap();
        writer.append(&record(2)).unwrap();
        assert_eq!(times(directory, all), [2]);
    }
}
