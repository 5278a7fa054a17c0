//! Finds the body of a header at an unknown offset, in time that is linear in the bytes searched.
//!
//! For inputs of one length, CRC-32 is a constant XOR a linear function of the bits. The linear part of a window can
//! therefore be updated as the window slides by one byte.

use crate::{
    codec::{checksum, to_usize},
    frame::{CHECKSUM_BYTES, Header},
};

/// The first offset from `from` on at which `bodies` holds the intact or erased body of `header`, and which `accept`
/// accepts.
pub(super) fn find(header: &Header<'_>, bodies: &[u8], from: usize, accept: impl Fn(usize) -> bool) -> Option<usize> {
    let len = to_usize(header.len);
    let first = bodies.get(from + CHECKSUM_BYTES..)?.get(..len)?;
    let zeros = vec![0; len];
    let constant = u32::from_be_bytes(header.checksum(&zeros));
    let erased = u32::from_be_bytes(header.erasure_mark());
    let (entering, leaving) = (linear_parts(&[]), linear_parts(&zeros));
    let mut window = checksum(0, &[first]) ^ checksum(0, &[&zeros]);
    for at in from..bodies.len() {
        let (stored, body) = bodies[at..].split_first_chunk()?;
        if [window ^ constant, erased].contains(&u32::from_be_bytes(*stored)) && accept(at) {
            return Some(at);
        }
        let low = window.to_le_bytes()[0] ^ body.get(len)?;
        window = (window >> 8) ^ entering[usize::from(low)] ^ leaving[usize::from(body[0])];
    }
    None
}

/// For each byte, the linear part of the checksum of that byte followed by `zeros`.
fn linear_parts(zeros: &[u8]) -> [u32; 256] {
    let constant = checksum(0, &[&[0], zeros]);
    let mut parts = [0; 256];
    for bit in 0..8 {
        let part = checksum(0, &[&[1 << bit], zeros]) ^ constant;
        (0..1 << bit).for_each(|lower| parts[lower | 1 << bit] = parts[lower] ^ part);
    }
    parts
}
