package objstore

import "hash/crc32"

// SecondSum is a checksum over all blocks of a record, with another polynomial than CRC-32C. Only a
// replay verifies it, and only where a power cut may have torn a write (rule 9). The bytes that lay
// there before may have the CRC-32C of the missing ones: all blocks that end with their own do.
//
// Zero stands for none. Records have one from level 6 on.
type SecondSum uint32

// SecondSumOf is the sum of whole blocks.
func SecondSumOf(data []byte) (s SecondSum) {
	for at := 0; at+BlockSize <= len(data); at += BlockSize {
		s = s.followedBy(SecondSum(crc32.ChecksumIEEE(data[at : at+BlockSize])))
	}
	return s
}

// followedBy adds the sum of one more block. The factor makes their order count.
func (s SecondSum) followedBy(block SecondSum) SecondSum { return s*0x9e3779b1 + block }

// refutes reports whether a record with this sum had other data.
func (s SecondSum) refutes(found SecondSum) bool { return s != 0 && s != found }
