//! Fuzzes PROXY protocol headers as the client port parses them: the consumed length is within the input, and a partial
//! header requests more bytes.

#![no_main]

use harness::fuzz_target;
use proxy_header::{Error, ParseConfig, ProxyHeader};

/// The maximum length of a version 1 header. Input of this length without a line end is invalid.
const LINE_BYTES_MAX: usize = 107;
const CONFIG: ParseConfig = ParseConfig { include_tlvs: false, allow_v1: true, allow_v2: true };

fuzz_target!(|data: &[u8]| {
    let Ok((header, length)) = ProxyHeader::parse(data, CONFIG) else { return };
    assert!(0 < length && length <= data.len());
    let again = ProxyHeader::parse(&data[..length], CONFIG);
    assert_eq!(
        again.map(|(again, length)| (again.proxied_address().cloned(), length)),
        Ok((header.proxied_address().cloned(), length))
    );
    for cut in 0..length.min(LINE_BYTES_MAX) {
        assert!(matches!(ProxyHeader::parse(&data[..cut], CONFIG), Err(Error::BufferTooShort)));
    }
});
