#include "textflag.h"

// widening holds the index vectors for four TBL instructions that zero-extend 16 bytes to 32 bits each.
// An out-of-range index produces a zero.
DATA ·widening+0(SB)/8, $"\x00\xff\xff\xff\x01\xff\xff\xff"
DATA ·widening+8(SB)/8, $"\x02\xff\xff\xff\x03\xff\xff\xff"
DATA ·widening+16(SB)/8, $"\x04\xff\xff\xff\x05\xff\xff\xff"
DATA ·widening+24(SB)/8, $"\x06\xff\xff\xff\x07\xff\xff\xff"
DATA ·widening+32(SB)/8, $"\x08\xff\xff\xff\x09\xff\xff\xff"
DATA ·widening+40(SB)/8, $"\x0a\xff\xff\xff\x0b\xff\xff\xff"
DATA ·widening+48(SB)/8, $"\x0c\xff\xff\xff\x0d\xff\xff\xff"
DATA ·widening+56(SB)/8, $"\x0e\xff\xff\xff\x0f\xff\xff\xff"
GLOBL ·widening(SB), RODATA|NOPTR, $64
