//! Some pages of one database. Backups and replicas store this encoding. Numbers are big-endian.
//!
//! | bytes | content |
//! |---|---|
//! | 1 | the version, 1 |
//! | 1 | the file: 0 for key-value data, 1 for SQL |
//! | 1 | 1 if the segment is a commit, else 0 |
//! | 1 | the binary logarithm of the page size |
//! | 4 | the length of the file, in pages |
//! | 4 | the number of pages, N |
//! | 4 × N | the page numbers, from 1 |
//! | page size × N | the pages |

use std::fmt;
use std::io::{self, Read};

use crate::{StoreFile, invalid};

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 12;
/// SQLite's page sizes are the powers of two in this range.
const PAGE_BYTES_MIN: u32 = 512;
const PAGE_BYTES_MAX: u32 = 65536;
/// The pages of one segment: small enough not to delay other traffic on a slow link.
pub(crate) const DATA_BYTES_MAX: usize = 256 << 10;
/// The length of a database. An imported one can have twice the largest size limit.
const FILE_BYTES_MAX: u64 = 2 * skep_api::StoreSpec::SIZE_MAX.0;

/// Some pages of one database, within all bounds.
#[derive(Clone, PartialEq, Eq)]
pub struct Segment {
    header: Header,
    bytes: Vec<u8>,
}

/// What follows a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// More segments of the same round.
    More,
    /// Nothing: it completes its round.
    Commit,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Header {
    file: StoreFile,
    is_commit: bool,
    page_size: u32,
    file_pages: u32,
    count: usize,
}

impl Segment {
    /// The length of the longest encoding.
    pub const BYTES_MAX: usize =
        HEADER_BYTES + DATA_BYTES_MAX + 4 * (DATA_BYTES_MAX / PAGE_BYTES_MIN as usize);

    /// A segment of a file that is `file_pages` long. `data` holds one page for each of `numbers`.
    pub fn new(
        file: StoreFile,
        file_pages: u32,
        numbers: &[u32],
        data: &[u8],
        end: End,
    ) -> io::Result<Self> {
        let page_size = data.len().checked_div(numbers.len()).unwrap_or(0);
        let exponent = page_size.checked_ilog2().unwrap_or(0) as u8;
        let mut bytes = Vec::with_capacity(HEADER_BYTES + 4 * numbers.len() + data.len());
        bytes.extend([VERSION, file.index() as u8, u8::from(end == End::Commit), exponent]);
        bytes.extend(file_pages.to_be_bytes());
        bytes.extend((numbers.len() as u32).to_be_bytes());
        bytes.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
        bytes.extend_from_slice(data);
        Self::from_bytes(bytes)
    }

    /// Checks an encoded segment.
    pub fn from_bytes(bytes: Vec<u8>) -> io::Result<Self> {
        let header = bytes.first_chunk().ok_or_else(|| invalid("a segment is incomplete"))?;
        let header = Header::parse(header)?;
        if bytes.len() != header.encoded_bytes() {
            let (expected, found) = (header.encoded_bytes(), bytes.len());
            return Err(invalid(format!("a segment must have {expected} bytes, got {found}")));
        }
        let segment = Self { header, bytes };
        let is_outside = |number: &u32| !(1..=header.file_pages).contains(number);
        if let Some(number) = segment.pages().map(|(number, _)| number).find(is_outside) {
            let pages = header.file_pages;
            return Err(invalid(format!("a segment has page {number} of a file of {pages} pages")));
        }
        Ok(segment)
    }

    /// Reads one encoded segment. Returns `None` if the input ends before its first byte.
    pub fn read_from(input: &mut impl Read) -> io::Result<Option<Self>> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        if input.by_ref().take(HEADER_BYTES as u64).read_to_end(&mut bytes)? == 0 {
            return Ok(None);
        }
        if let Some(header) = bytes.first_chunk() {
            let rest = Header::parse(header)?.encoded_bytes() - HEADER_BYTES;
            bytes.reserve_exact(rest);
            input.by_ref().take(rest as u64).read_to_end(&mut bytes)?;
        }
        Self::from_bytes(bytes).map(Some)
    }

    /// The encoding.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The encoding.
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// The database that the pages belong to.
    pub fn file(&self) -> StoreFile {
        self.header.file
    }

    /// The size of a page in bytes.
    pub fn page_size(&self) -> u32 {
        self.header.page_size
    }

    /// The length of the database in pages.
    pub fn file_pages(&self) -> u32 {
        self.header.file_pages
    }

    /// Whether both databases of a copy are consistent after this segment.
    pub fn is_commit(&self) -> bool {
        self.header.is_commit
    }

    /// The same pages, so that their round and the next form one.
    #[must_use]
    pub fn without_commit(mut self) -> Self {
        self.header.is_commit = false;
        self.bytes[2] = 0;
        self
    }

    /// The pages with their numbers, which start at 1.
    pub fn pages(&self) -> impl Iterator<Item = (u32, &[u8])> {
        let (numbers, data) = self.bytes[HEADER_BYTES..].split_at(4 * self.header.count);
        let numbers = numbers.as_chunks::<4>().0.iter().map(|number| u32::from_be_bytes(*number));
        numbers.zip(data.chunks_exact(self.header.page_size as usize))
    }
}

impl fmt::Debug for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Segment").field(&self.header).finish()
    }
}

impl Header {
    fn parse(bytes: &[u8; HEADER_BYTES]) -> io::Result<Self> {
        let [version, file, end, exponent, ..] = *bytes;
        if version != VERSION {
            return Err(invalid(format!("a segment must have version {VERSION}, got {version}")));
        }
        let file = StoreFile::ALL.get(usize::from(file)).filter(|_| end <= 1);
        let file = *file.ok_or_else(|| invalid("a segment has an invalid header"))?;
        let page_size = 1_u32.checked_shl(exponent.into()).unwrap_or(0);
        let file_pages = number_at(bytes, 4);
        check_size(page_size, file_pages.into())?;
        let count = number_at(bytes, 8) as usize;
        let count_max = DATA_BYTES_MAX / page_size as usize;
        if !(1..=count_max).contains(&count) {
            return Err(invalid(format!(
                "a segment must have 1 to {count_max} pages, got {count}"
            )));
        }
        Ok(Self { file, is_commit: end == 1, page_size, file_pages, count })
    }

    fn encoded_bytes(&self) -> usize {
        HEADER_BYTES + self.count * (4 + self.page_size as usize)
    }
}

/// Refuses a page size or a length that no store has.
pub(crate) fn check_size(page_size: u32, pages: u64) -> io::Result<()> {
    if !page_size.is_power_of_two() || !(PAGE_BYTES_MIN..=PAGE_BYTES_MAX).contains(&page_size) {
        return Err(invalid(format!("{page_size} is not a page size of SQLite")));
    }
    let max = FILE_BYTES_MAX / u64::from(page_size);
    if !(1..=max).contains(&pages) {
        return Err(invalid(format!("a database must have 1 to {max} pages, got {pages}")));
    }
    Ok(())
}

/// The big-endian number at `offset`.
pub(crate) fn number_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_be_bytes([bytes[offset], bytes[offset + 1], bytes[offset + 2], bytes[offset + 3]])
}
