//! Reads one task's lines in the order they were written, across rotation.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::path::PathBuf;

use skep_api::{Id, Service, Task};

use super::writer::numbers;
use super::{LogLine, LogOptions, record};

/// A place in a task's lines.
#[derive(Debug)]
pub(super) struct Cursor {
    task: Id<Task>,
    service: Id<Service>,
    dir: PathBuf,
    /// The current file and any later ones. An open file stays readable after rotation unlinks it.
    files: VecDeque<BufReader<File>>,
    /// The number of the last file that was opened.
    last: Option<u64>,
    /// The start of an incomplete record.
    partial: Vec<u8>,
}

impl Cursor {
    /// The beginning of a task's lines.
    pub(super) fn new(task: Id<Task>, service: Id<Service>, dir: PathBuf) -> io::Result<Self> {
        let files = VecDeque::new();
        let mut cursor = Self { task, service, dir, files, last: None, partial: Vec::new() };
        cursor.open_later()?;
        Ok(cursor)
    }

    /// Moves on to the last `tail` lines that match, and returns how many there are.
    pub(super) fn skip_to_tail(&mut self, tail: u64, options: &LogOptions) -> io::Result<u64> {
        let keep = usize::try_from(tail).unwrap_or(usize::MAX);
        let mut starts: VecDeque<(usize, u64)> = VecDeque::new();
        let mut ends = Vec::new();
        for (index, file) in self.files.iter_mut().enumerate() {
            let mut line = Vec::new();
            let mut at = 0;
            while read_line(file, &mut line)? {
                if parse(self.task, self.service, &line).is_some_and(|line| options.has(&line)) {
                    starts.push_back((index, at));
                    if starts.len() > keep {
                        starts.pop_front();
                    }
                }
                at += line.len() as u64;
                line.clear();
            }
            ends.push(at);
        }
        let last = ends.len().saturating_sub(1);
        let end = ends.last().map(|end| (last, *end));
        let Some((index, at)) = starts.front().copied().or(end) else { return Ok(0) };
        self.files.drain(..index);
        for (place, file) in self.files.iter_mut().enumerate() {
            file.seek(SeekFrom::Start(if place == 0 { at } else { 0 }))?;
        }
        Ok(starts.len() as u64)
    }

    /// The next line that matches; none at the current end.
    pub(super) fn next(&mut self, options: &LogOptions) -> io::Result<Option<LogLine>> {
        loop {
            if let Some(file) = self.files.front_mut()
                && read_line(file, &mut self.partial)?
            {
                let line = parse(self.task, self.service, &self.partial);
                self.partial.clear();
                if let Some(line) = line.filter(|line| options.has(line)) {
                    return Ok(Some(line));
                }
            } else if self.files.len() > 1 {
                // A later file existed before this EOF, so this file is final and a torn record
                // will never be completed.
                self.files.pop_front();
                self.partial.clear();
            } else if !self.open_later()? {
                return Ok(None);
            }
        }
    }

    /// Opens the files after the last one that was opened; false if there are none.
    fn open_later(&mut self) -> io::Result<bool> {
        let open_before = self.files.len();
        let last = self.last;
        for number in numbers(&self.dir)?.into_iter().filter(|number| Some(*number) > last) {
            match File::open(self.dir.join(number.to_string())) {
                Ok(file) => self.files.push_back(BufReader::new(file)),
                // Rotation deleted the file.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
            self.last = Some(number);
        }
        Ok(self.files.len() > open_before)
    }
}

impl LogOptions {
    /// Whether a line is selected.
    fn has(&self, line: &LogLine) -> bool {
        self.since.is_none_or(|since| line.at >= since)
            && self.stream.is_none_or(|stream| line.stream == stream)
    }
}

/// Reads on to the end of a line; false if it is not there yet.
fn read_line(file: &mut BufReader<File>, line: &mut Vec<u8>) -> io::Result<bool> {
    file.read_until(b'\n', line)?;
    Ok(line.ends_with(b"\n"))
}

fn parse(task: Id<Task>, service: Id<Service>, line: &[u8]) -> Option<LogLine> {
    let (at, stream, text) = record::decode(line.strip_suffix(b"\n")?)?;
    Some(LogLine { task, service, at, stream, text: text.to_vec() })
}
