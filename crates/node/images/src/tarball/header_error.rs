//! Errors for malformed tar headers.

/// A defect in a header, its PAX records or its sparse map.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum HeaderError {
    /// The checksum is wrong.
    #[error("header checksum does not match")]
    Checksum,
    /// The type flag is unknown.
    #[error("unknown entry type")]
    UnknownType,
    /// The UID or GID does not fit in 32 bits.
    #[error("the owner's UID or GID is out of range")]
    OwnerOutOfRange,
    /// An unsigned field is negative.
    #[error("negative number in header")]
    NegativeNumber,
    /// A numeric field does not fit in 64 bits.
    #[error("number in header is out of range")]
    NumberOutOfRange,
    /// A numeric field has a character that is not an octal digit.
    #[error("number in header is not octal")]
    NotOctal,
    /// A PAX record is not of the form `LENGTH KEY=VALUE`.
    #[error("malformed PAX record")]
    PaxRecord,
    /// A path in a PAX record contains a NUL byte.
    #[error("PAX record contains a NUL byte")]
    PaxNul,
    /// A number in a PAX record or a sparse map is invalid.
    #[error("a number in a PAX header is not decimal")]
    PaxNumber,
    /// A timestamp in a PAX record is invalid.
    #[error("a timestamp in a PAX header is not decimal")]
    PaxTime,
    /// The sparse format is not 0.0, 0.1 or 1.0.
    #[error("unknown version of the sparse format")]
    SparseVersion,
    /// The size of the expanded file is missing.
    #[error("sparse entry does not specify the real file size")]
    SparseWithoutSize,
    /// A `GNU.sparse.numbytes` record has no preceding `GNU.sparse.offset` record.
    #[error("sparse segment without offset")]
    SegmentWithoutOffset,
    /// `GNU.sparse.numbytes` is empty.
    #[error("sparse segment without length")]
    SegmentWithoutLength,
    /// The last offset of the sparse map has no length.
    #[error("sparse map has an odd number of values")]
    MapOddLength,
    /// A number in the sparse map is missing.
    #[error("sparse map contains an empty value")]
    MapEmptyNumber,
    /// The sparse map has too many segments.
    #[error("sparse map is too long")]
    MapTooLong,
    /// A line of the sparse map is too long.
    #[error("sparse map line is too long")]
    MapWithoutNewlines,
    /// The entry's data ends before its sparse map is complete.
    #[error("sparse map is longer than the entry")]
    MapBeyondEntry,
    /// Segments overlap or are out of order.
    #[error("sparse map segments overlap or are out of order")]
    MapUnordered,
    /// The end of a segment does not fit in 64 bits.
    #[error("sparse map is out of range")]
    MapOutOfRange,
    /// A segment ends after the end of the file.
    #[error("sparse map extends beyond the end of the file")]
    MapBeyondFile,
    /// The segments do not add up to the size of the entry.
    #[error("the segment lengths in the sparse map do not add up to the size of the stored data")]
    MapSizeMismatch,
}
