//! An LZ4 frame may have an empty block before its end mark.

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Kind, Setup};
use trialog_tests::client::{PLAIN, batch};
use trialog_wire::wire::ErrorCode;
use trialog_wire::wire::batch::{BatchHeader, HEADER_LEN, header_and_body};

/// Its magic number, and the descriptor of independent blocks of 64 KiB without checksums.
const FRAME_HEADER: [u8; 7] = [0x04, 0x22, 0x4D, 0x18, 0x60, 0x40, 0x82];
const UNCOMPRESSED: u32 = 1 << 31;
const ATTRIBUTE_LZ4: i16 = 3;

#[test]
fn an_empty_block_is_accepted_unless_it_hides_records_from_java() {
    let node = Setup::temporary(Kind::Trialog).format_and_start();
    let mut client = node.client();
    client.create_topic("t", 1, &[]).unwrap();
    let plain = batch(&[b"value".to_vec()], PLAIN, Compression::None);
    let records = &plain[HEADER_LEN..];
    let mut produce = |blocks: [&[u8]; 2]| {
        let mut frame = FRAME_HEADER.to_vec();
        for block in blocks {
            frame.extend((UNCOMPRESSED | block.len() as u32).to_le_bytes());
            frame.extend(block);
        }
        frame.extend([0; 4]);
        let mut header = BatchHeader::decode(&plain).unwrap();
        header.attributes |= ATTRIBUTE_LZ4;
        let batch = header_and_body(&mut header, &frame);
        ErrorCode(client.produce("t", 0, -1, batch).unwrap().0)
    };
    assert_eq!(produce([records, &[]]), ErrorCode::NONE);
    assert_eq!(produce([&[], records]), ErrorCode::INVALID_RECORD);
    assert_eq!(node.cli().text("consume t -e"), "value\n");
}
