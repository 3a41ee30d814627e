//! The frames of SPDY/3.1 that Kubernetes uses, without I/O. Section numbers refer to the draft "SPDY
//! Protocol - Draft 3.1".
//!
//! Kubernetes' clients implement neither flow control nor settings, so those frames are skipped.

use bytes::{Buf, Bytes, BytesMut};
use flate2::{Decompress, FlushDecompress};
use std::collections::BTreeMap;

/// The maximum size of a control frame's payload, and of a header block after decompression, in bytes.
pub const MAX_CONTROL_LEN: usize = 4 << 10;
/// The maximum size of the payload of [`Frame::Data`], in bytes.
pub const MAX_DATA_LEN: usize = 16 << 10;

const HEAD_LEN: usize = 8;
/// The control bit and the version, with which every control frame begins.
const CONTROL: u16 = 0x8003;
const FLAG_FIN: u8 = 1;
const STREAM_ID_MASK: u32 = 0x7fff_ffff;

const SYN_STREAM: u16 = 1;
const SYN_REPLY: u16 = 2;
const RST_STREAM: u16 = 3;
const PING: u16 = 6;
const GOAWAY: u16 = 7;
const HEADERS: u16 = 8;

/// The header of a zlib stream with a preset dictionary (RFC 1950). It ends with the dictionary's Adler-32.
const ZLIB_HEADER: [u8; 6] = [0x78, 0xf9, 0xe3, 0xc6, 0xa7, 0xc2];
/// A header count of zero as a stored deflate block, and the empty block of a sync flush (RFC 1951).
const EMPTY_HEADER_BLOCK: [u8; 14] = [0, 4, 0, 0xfb, 0xff, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff];

/// The first part of the dictionary, in which each word is preceded by its length.
const DICTIONARY_WORDS: &str = "options,head,post,put,delete,trace,accept,accept-charset,accept-encoding,\
    accept-language,accept-ranges,age,allow,authorization,cache-control,connection,content-base,\
    content-encoding,content-language,content-length,content-location,content-md5,content-range,content-type,\
    date,etag,expect,expires,from,host,if-match,if-modified-since,if-none-match,if-range,if-unmodified-since,\
    last-modified,location,max-forwards,pragma,proxy-authenticate,proxy-authorization,range,referer,\
    retry-after,server,te,trailer,transfer-encoding,upgrade,user-agent,vary,via,warning,www-authenticate,\
    method,get,status,200 OK,version,HTTP/1.1,url,public,set-cookie,keep-alive,origin";
/// The rest of the dictionary.
const DICTIONARY_TEXT: &str = "100101201202205206300302303304305306307402405406407408409410411412413414415\
    416417502504505203 Non-Authoritative Information204 No Content301 Moved Permanently400 Bad Request\
    401 Unauthorized403 Forbidden404 Not Found500 Internal Server Error501 Not Implemented\
    503 Service UnavailableJan Feb Mar Apr May Jun Jul Aug Sept Oct Nov Dec 00:00:00 \
    Mon, Tue, Wed, Thu, Fri, Sat, Sun, GMTchunked,text/html,image/png,image/jpg,image/gif,application/xml,\
    application/xhtml+xml,text/plain,text/javascript,publicprivatemax-age=gzip,deflate,sdchcharset=utf-8\
    charset=iso-8859-1,utf-,*,enq=0.";

/// Returns the zlib dictionary of header blocks (section 2.6.10.1).
fn dictionary() -> Vec<u8> {
    let mut dictionary = Vec::new();
    for word in DICTIONARY_WORDS.split(',') {
        dictionary.extend((word.len() as u32).to_be_bytes());
        dictionary.extend(word.as_bytes());
    }
    dictionary.extend(DICTIONARY_TEXT.as_bytes());
    dictionary
}

/// The headers of a stream, by lowercase name.
pub type Headers = BTreeMap<String, String>;

/// A frame from a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// Opens a stream.
    SynStream {
        /// The stream's ID, which is odd and greater than all earlier ones.
        id: u32,
        /// The stream's headers.
        headers: Headers,
        /// Whether the client will send nothing on the stream.
        fin: bool,
    },
    /// Carries data. A frame longer than [`MAX_DATA_LEN`] is returned in parts.
    Data {
        /// The stream's ID.
        id: u32,
        /// The payload, which may be empty.
        bytes: Bytes,
        /// Whether this is the client's last frame on the stream.
        fin: bool,
    },
    /// Aborts the stream with this ID.
    RstStream(u32),
    /// A ping. Odd IDs are requests, and even IDs are responses to the server.
    Ping(u32),
}

/// A violation of the protocol, after which the connection is unusable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A control frame has a version other than 3.
    #[error("unsupported SPDY version {0}")]
    Version(u16),
    /// A control frame or its decompressed header block is too long.
    #[error("a SPDY control frame or header block is longer than {MAX_CONTROL_LEN} bytes")]
    TooLong,
    /// A control frame or its header block ends too early.
    #[error("a SPDY control frame is truncated")]
    Truncated,
    /// A header block cannot be decompressed.
    #[error("a SPDY header block is not a zlib stream with the dictionary of SPDY/3")]
    Compression,
    /// A new stream's ID is even or does not increase.
    #[error("invalid SPDY stream ID {0}")]
    StreamId(u32),
    /// A frame of this type carries headers, but does not open a stream.
    #[error("unexpected SPDY frame of type {0}")]
    Unexpected(u16),
}

/// Splits the bytes from a client into frames.
#[derive(Debug, Default)]
pub struct Reader {
    buffer: BytesMut,
    /// The data frame whose payload is being read.
    data: Option<PartialData>,
    /// All header blocks form one zlib stream.
    inflater: Option<Decompress>,
    last_id: u32,
}

#[derive(Debug)]
struct PartialData {
    id: u32,
    remaining: usize,
    fin: bool,
}

impl Reader {
    /// Appends received bytes. To bound the buffer, first call [`Self::next_frame`] until it returns `None`.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next frame, or `None` if more bytes are needed.
    ///
    /// # Errors
    ///
    /// Fails if the client violates the protocol or a size limit.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, Error> {
        while self.data.is_none() {
            let Some(mut head) = self.buffer.get(..HEAD_LEN) else { return Ok(None) };
            let (first, flags, len) = (head.get_u32(), head.get_u8(), head.get_uint(3) as usize);
            let fin = flags & FLAG_FIN != 0;
            if first <= STREAM_ID_MASK {
                self.buffer.advance(HEAD_LEN);
                self.data = Some(PartialData { id: first, remaining: len, fin });
                break;
            }
            let (version, kind) = ((first >> 16) as u16, first as u16);
            if version != CONTROL {
                return Err(Error::Version(version & 0x7fff));
            }
            if len > MAX_CONTROL_LEN {
                return Err(Error::TooLong);
            }
            if self.buffer.len() < HEAD_LEN + len {
                return Ok(None);
            }
            let frame = self.buffer.split_to(HEAD_LEN + len);
            if let Some(frame) = self.control(kind, fin, &frame[HEAD_LEN..])? {
                return Ok(Some(frame));
            }
        }
        Ok(self.next_data())
    }

    fn next_data(&mut self) -> Option<Frame> {
        let data = self.data.as_mut()?;
        let len = data.remaining.min(MAX_DATA_LEN);
        // A slice would keep the whole buffer allocated while the frame is queued.
        let bytes = Bytes::copy_from_slice(self.buffer.get(..len)?);
        self.buffer.advance(len);
        data.remaining -= len;
        let frame = Frame::Data { id: data.id, bytes, fin: data.fin && data.remaining == 0 };
        if data.remaining == 0 {
            self.data = None;
        }
        Some(frame)
    }

    fn control(&mut self, kind: u16, fin: bool, mut payload: &[u8]) -> Result<Option<Frame>, Error> {
        match kind {
            SYN_STREAM => {
                let id = take_u32(&mut payload)? & STREAM_ID_MASK;
                if id.is_multiple_of(2) || id <= self.last_id {
                    return Err(Error::StreamId(id));
                }
                self.last_id = id;
                // The associated stream, the priority and an unused byte.
                take(&mut payload, 6)?;
                let headers = parse_headers(&self.inflate(payload)?)?;
                Ok(Some(Frame::SynStream { id, headers, fin }))
            }
            RST_STREAM => Ok(Some(Frame::RstStream(take_u32(&mut payload)? & STREAM_ID_MASK))),
            PING => Ok(Some(Frame::Ping(take_u32(&mut payload)?))),
            // Skipping a header block would corrupt the zlib stream.
            SYN_REPLY | HEADERS => Err(Error::Unexpected(kind)),
            _ => Ok(None),
        }
    }

    fn inflate(&mut self, mut block: &[u8]) -> Result<Vec<u8>, Error> {
        let inflater = match &mut self.inflater {
            Some(inflater) => inflater,
            unset => {
                // The first two bytes vary with the compression level.
                if take(&mut block, ZLIB_HEADER.len())?[2..] != ZLIB_HEADER[2..] {
                    return Err(Error::Compression);
                }
                let inflater = unset.insert(Decompress::new(false));
                inflater.set_dictionary(&dictionary()).map_err(|_| Error::Compression)?;
                inflater
            }
        };
        let mut plain = Vec::with_capacity(MAX_CONTROL_LEN + 1);
        inflater.decompress_vec(block, &mut plain, FlushDecompress::Sync).map_err(|_| Error::Compression)?;
        if plain.len() > MAX_CONTROL_LEN { Err(Error::TooLong) } else { Ok(plain) }
    }
}

fn take<'a>(bytes: &mut &'a [u8], len: usize) -> Result<&'a [u8], Error> {
    bytes.split_off(..len).ok_or(Error::Truncated)
}

fn take_u32(bytes: &mut &[u8]) -> Result<u32, Error> {
    Ok(take(bytes, 4)?.get_u32())
}

/// Parses a decompressed header block (section 2.6.10).
fn parse_headers(mut block: &[u8]) -> Result<Headers, Error> {
    let count = take_u32(&mut block)?;
    let mut text = || -> Result<String, Error> {
        let len = take_u32(&mut block)? as usize;
        Ok(String::from_utf8_lossy(take(&mut block, len)?).into_owned())
    };
    (0..count).map(|_| Ok((text()?.to_ascii_lowercase(), text()?))).collect()
}

/// Encodes the server's frames.
#[derive(Debug, Default)]
pub(super) struct Writer {
    /// The ID of the last accepted stream, or 0.
    last_id: u32,
}

/// The status of `RST_STREAM` (section 2.6.3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResetStatus {
    Refused = 3,
    Cancel = 5,
}

impl Writer {
    /// Accepts a stream. The reply has no headers, so it needs no compressor.
    pub fn syn_reply(&mut self, id: u32) -> Vec<u8> {
        let header: &[u8] = if self.last_id == 0 { &ZLIB_HEADER } else { &[] };
        self.last_id = id;
        control(SYN_REPLY, &[&id.to_be_bytes(), header, &EMPTY_HEADER_BLOCK])
    }

    pub fn data(id: u32, bytes: &[u8]) -> Vec<u8> {
        frame(id, 0, bytes)
    }

    pub fn fin(id: u32) -> Vec<u8> {
        frame(id, FLAG_FIN, &[])
    }

    pub fn rst_stream(id: u32, status: ResetStatus) -> Vec<u8> {
        control(RST_STREAM, &[&id.to_be_bytes(), &(status as u32).to_be_bytes()])
    }

    pub fn ping(id: u32) -> Vec<u8> {
        control(PING, &[&id.to_be_bytes()])
    }

    pub fn goaway(&self) -> Vec<u8> {
        control(GOAWAY, &[&self.last_id.to_be_bytes(), &[0; 4]])
    }
}

fn control(kind: u16, parts: &[&[u8]]) -> Vec<u8> {
    frame((u32::from(CONTROL) << 16) | u32::from(kind), 0, &parts.concat())
}

fn frame(first: u32, flags: u8, payload: &[u8]) -> Vec<u8> {
    let second = (u32::from(flags) << 24) | payload.len() as u32;
    [&first.to_be_bytes()[..], &second.to_be_bytes()[..], payload].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::{Compress, Compression, FlushCompress};

    /// What kubectl sends for an exec without input.
    const KUBECTL: &str = "\
        80030001000000290000000100000000000078f9e3c6a7c26260606004a7b392a2d4c45c6851c29a0a0a6800000000ffff\
        800300010000001900000003000000000000c22ac5565c92925f5a02000000ffff\
        800300010000001500000005000000000000c229975a5404000000ffff";

    fn kubectl() -> Vec<u8> {
        (0..KUBECTL.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&KUBECTL[at..at + 2], 16).unwrap())
            .collect()
    }

    fn read(bytes: &[u8], packet_len: usize) -> Result<Vec<Frame>, Error> {
        let (mut reader, mut frames) = (Reader::default(), Vec::new());
        for packet in bytes.chunks(packet_len) {
            reader.push(packet);
            while let Some(frame) = reader.next_frame()? {
                frames.push(frame);
            }
        }
        Ok(frames)
    }

    fn syn_stream(id: u32, block: &[u8]) -> Vec<u8> {
        let mut deflater = Compress::new(Compression::default(), true);
        deflater.set_dictionary(&dictionary()).unwrap();
        let mut compressed = Vec::with_capacity(MAX_CONTROL_LEN);
        deflater.compress_vec(block, &mut compressed, FlushCompress::Sync).unwrap();
        control(SYN_STREAM, &[&id.to_be_bytes(), &[0; 6], &compressed])
    }

    #[test]
    fn the_dictionary_has_the_checksum_that_clients_announce() {
        let (low, high) = dictionary().into_iter().fold((1, 0), |(low, high): (u32, u32), byte| {
            let low = (low + u32::from(byte)) % 65521;
            (low, (high + low) % 65521)
        });
        assert_eq!((dictionary().len(), (high << 16) | low), (1423, 0xe3c6_a7c2));
    }

    #[test]
    fn the_streams_of_kubectl_are_read_from_packets_of_any_size() {
        let expected = [(1, "error"), (3, "stdout"), (5, "stderr")].map(|(id, kind)| {
            let headers = Headers::from([("streamtype".to_owned(), kind.to_owned())]);
            Frame::SynStream { id, headers, fin: false }
        });
        for packet_len in 1..=kubectl().len() {
            assert_eq!(read(&kubectl(), packet_len).unwrap(), expected);
        }
    }

    #[test]
    fn a_long_data_frame_is_split_and_only_its_last_part_ends_the_stream() {
        let settings = control(4, &[&[0; 4]]);
        let bytes = [frame(3, FLAG_FIN, &[7; MAX_DATA_LEN + 1]), settings, Writer::ping(1)].concat();
        let part = |len, fin| Frame::Data { id: 3, bytes: vec![7; len].into(), fin };
        assert_eq!(read(&bytes, 1000).unwrap(), [part(MAX_DATA_LEN, false), part(1, true), Frame::Ping(1)]);
    }

    #[test]
    fn limits_apply_before_and_after_decompression() {
        let long = control(SYN_STREAM, &[&[0; MAX_CONTROL_LEN + 1]]);
        assert_eq!(read(&long[..HEAD_LEN], 100), Err(Error::TooLong));
        assert!(read(&syn_stream(1, &[0; MAX_CONTROL_LEN]), 100).is_ok());
        assert_eq!(read(&syn_stream(1, &[0; MAX_CONTROL_LEN + 1]), 100), Err(Error::TooLong));
        assert_eq!(read(&syn_stream(1, &[0xff; 12]), 100), Err(Error::Truncated));
    }

    #[test]
    fn stream_ids_must_be_odd_and_increase() {
        assert_eq!(read(&syn_stream(2, &[0; 4]), 100), Err(Error::StreamId(2)));
        assert_eq!(read(&[kubectl(), syn_stream(5, &[0; 4])].concat(), 100), Err(Error::StreamId(5)));
    }

    #[test]
    fn replies_form_one_zlib_stream_of_empty_header_blocks() {
        let (mut writer, mut reader) = (Writer::default(), Reader::default());
        for id in [1, 3, 5] {
            assert_eq!(reader.inflate(&writer.syn_reply(id)[HEAD_LEN + 4..]).unwrap(), [0; 4]);
        }
    }
}
