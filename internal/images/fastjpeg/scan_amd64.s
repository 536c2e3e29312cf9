#include "go_asm.h"
#include "textflag.h"
#include "bits_amd64.h"

#define INPUT data_base+32(FP)
#define POSITIONS R10
#define CODER R11
#define FIRST R12  // zigzag index of the current entry's first coefficient

// STORE stores the current entry's coefficients and consumes their bits. If they reach the end of the
// block, it jumps to end without consuming the bits.
#define STORE \
	MOVBLZX (TABLE)(INDEX*8), LENGTH \
	MOVBLZX 2(TABLE)(INDEX*8), FIRST \
	ADDL    K, FIRST                 \
	MOVBLZX 3(TABLE)(INDEX*8), K     \
	ADDL    FIRST, K                 \
	MOVBLZX (POSITIONS)(FIRST*1), R13 \
	MOVWLZX 4(TABLE)(INDEX*8), R14   \
	MOVW    R14, (BLOCK)(R13*2)      \
	MOVBLZX (POSITIONS)(K*1), R13    \
	VALUE                            \
	MOVW    R14, (BLOCK)(R13*2)      \
	CMPL    K, $63                   \
	JCC     end                      \
	CONSUME

// func readUnit(to *int16, coders []coder, data []byte, position int, positions *[256]byte) int
//
// Each table lookup depends on the previous one, so the work between lookups is kept to a minimum. Two
// entries consume at most 27+21 bits, so the next index is available before the refill.
TEXT ·readUnit(SB), NOSPLIT, $0-80
	MOVQ to+0(FP), BLOCK
	MOVQ coders_base+8(FP), CODER
	MOVQ coders_len+16(FP), R15
	MOVQ positions+64(FP), POSITIONS
	MOVQ position+56(FP), NEXT
	SEEK

block:
	MOVQ coder_dc(CODER), TABLE
	PEEK(const_dcBits)
	REFILL

dc:
	MOVBLZX (TABLE)(INDEX*8), LENGTH
	TESTL   LENGTH, LENGTH
	JEQ     longDC
	VALUE
	CONSUME
	MOVQ    coder_last(CODER), R13
	ADDW    (R13), R14
	MOVW    R14, (R13)
	MOVW    R14, (BLOCK)
	MOVQ    coder_ac(CODER), TABLE
	XORL    K, K
	PCALIGN $32

two:
	PEEK(const_acBits)
	REFILL

ac:
	STORE
	PEEK(const_acBits)
	STORE
	JMP two

end:
	TESTL LENGTH, LENGTH
	JEQ   longAC

	// If the first coefficient ends the block, the entry's remaining bits belong to the next block.
	MOVBLZX 1(TABLE)(INDEX*8), R13
	CMPL    FIRST, $63
	CMOVLCC R13, LENGTH
	CMOVLCC FIRST, K
	CONSUME
	TESTL   $64, K // set if a run of zeros went past the end of the block
	JNE     bad

	ADDQ $(2*const_pairValues), BLOCK
	ADDQ $coder__size, CODER
	DECQ R15
	JNE  block
	TELL
	MOVQ R13, ret+72(FP)
	RET

longDC:
	LONG(const_dcBits)
	JMP dc

longAC:
	SUBL $const_endOfBlock, K
	REFILL
	LONG(const_acBits)
	JMP  ac

bad:
	MOVQ $-1, ret+72(FP)
	RET
