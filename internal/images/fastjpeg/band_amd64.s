#include "go_asm.h"
#include "textflag.h"
#include "bits_amd64.h"

#define INPUT data_base+48(FP)
#define MASK R10        // the current block's nonzero coefficients
#define ZERO R11        // the last used element in the list of zero coefficients
#define CORRECTIONS R12 // a bit for each coefficient that was already nonzero, the last one lowest
#define READER R15

// Both functions keep these variables in their stack frames.
#define MASKS 0(SP)      // the address of the current block's mask
#define BLOCKS_LEFT 8(SP)
#define OLD 16(SP)       // the coefficients of the band that were nonzero before this scan
#define ZEROS_END 24(SP)
#define ZEROS 32(SP)     // the zigzag indices of the band's other coefficients; 64 bytes, and 8 of padding

#define BEGIN \
	MOVQ r+0(FP), READER                  \
	MOVQ to+8(FP), BLOCK                  \
	MOVQ nonzero_base+24(FP), R13         \
	MOVQ R13, MASKS                       \
	MOVQ nonzero_len+32(FP), R13          \
	MOVQ R13, BLOCKS_LEFT                 \
	MOVQ bandReader_table(READER), TABLE  \
	MOVQ position+72(FP), NEXT            \
	SEEK

#define BEGIN_BLOCK \
	MOVQ MASKS, R13                  \
	MOVQ (R13), MASK                 \
	MOVQ bandReader_first(READER), K \
	DECL K

// LOOK_UP sets LENGTH to the current entry's length, and R14 to its zigzag distance. It jumps to special for an
// end-of-block code, a long code or an invalid code.
#define LOOK_UP \
	MOVBLZX 2(TABLE)(INDEX*8), R14   \
	MOVBLZX (TABLE)(INDEX*8), LENGTH \
	CMPL    R14, $const_endOfBlock   \
	JEQ     special

// END_OF_BLOCK consumes an end-of-block code, and records the number of blocks that it applies to.
#define END_OF_BLOCK \
	VALUE            \
	CONSUME          \
	MOVWLZX R14, R14 \
	MOVQ    R14, bandReader_emptyBlocks(READER)

// STORE scales the value in R14 and stores it as coefficient K. It updates MASK, unless the value is the 0 that ends a
// run of 16 zeros.
#define STORE \
	LEAQ    ·blockPositions(SB), R13     \
	MOVBLZX (R13)(K*1), R13              \
	IMULL   bandReader_unit(READER), R14 \
	MOVW    R14, (BLOCK)(R13*2)          \
	NEGW    R14                          \
	SBBQ    R14, R14                     \
	SHLQ    $63, R14                     \
	SHRXQ   K, R14, R14                  \
	ORQ     R14, MASK

// END_BLOCK saves the mask, and jumps to block if there is another one. Otherwise it sets the result. Checking the
// position after every block keeps all loads within the data's padding.
#define END_BLOCK \
	MOVQ MASKS, R13           \
	MOVQ MASK, (R13)          \
	ADDQ $8, MASKS            \
	ADDQ step+16(FP), BLOCK   \
	TELL                      \
	MOVQ data_len+56(FP), R14 \
	SHLQ $3, R14              \
	CMPQ R13, R14             \
	JHI  bad                  \
	DECQ BLOCKS_LEFT          \
	JNE  block                \
	MOVQ R13, ret+80(FP)

// func readBands(r *bandReader, to *block, step int, nonzero []uint64, data []byte, position int) int
TEXT ·readBands(SB), NOSPLIT, $16-88
	BEGIN

block:
	BEGIN_BLOCK
	CMPQ bandReader_emptyBlocks(READER), $0
	JNE  empty
	PCALIGN $32

symbol:
	PEEK(const_bandBits)
	REFILL

entry:
	LOOK_UP
	ADDL R14, K
	CMPL K, bandReader_last(READER)
	JHI  bad
	VALUE
	CONSUME
	STORE
	CMPL K, bandReader_last(READER)
	JNE  symbol
	JMP  next

special:
	TESTL LENGTH, LENGTH
	JEQ   long
	END_OF_BLOCK

empty:
	DECQ bandReader_emptyBlocks(READER)

next:
	END_BLOCK
	RET

long:
	LONG(const_bandBits)
	JMP entry

bad:
	MOVQ $-1, ret+80(FP)
	RET

// LIST appends the indices of the set bits in byte i of R14, counting from the most significant byte, to the list at
// ZERO. INDEX points to setBits, and each byte of X0 is 8*i.
#define LIST(i) \
	RORXQ   $(56-8*i), R14, R13 \
	MOVBLZX R13, R13            \
	VMOVQ   (INDEX)(R13*8), X1  \
	VPADDB  X0, X1, X1          \
	VMOVQ   X1, (ZERO)          \
	VPADDB  X3, X0, X0          \
	POPCNTL R13, R13            \
	ADDQ    R13, ZERO

// TAKE moves LENGTH bits from the input to CORRECTIONS.
#define TAKE \
	SHLQ LENGTH, BITS, CORRECTIONS \
	CONSUME

// CORRECT adds the unit in Y4 to the magnitudes of those coefficients in vector i whose bits are set in the mask in Y0.
#define CORRECT(i) \
	VPSHUFB ·maskBytes+(32*i)(SB), Y0, Y1 \
	VPAND   ·maskBits+(32*i)(SB), Y1, Y1  \
	VMOVDQU (32*i)(BLOCK), Y2             \
	VPSIGNW Y1, Y4, Y1                    \
	VPSIGNW Y2, Y1, Y1                    \
	VPADDW  Y1, Y2, Y2                    \
	VMOVDQU Y2, (32*i)(BLOCK)

// func refineBands(r *bandReader, to *block, step int, nonzero []uint64, data []byte, position int) int
//
// A code gives the distance to the next coefficient that becomes nonzero, counting only coefficients that are still
// zero. It is followed by a correction bit for each nonzero coefficient on the way. With a list of the zeros, one load
// finds the coefficient, and thus the number of correction bits. PDEP could replace the list, but it is too slow to run
// for every code on AMD's CPUs before Zen 3. The corrections of a block are collected, and applied all at once.
TEXT ·refineBands(SB), NOSPLIT, $104-88
	BEGIN
	MOVL         $8, R13
	VMOVD        R13, X3
	VPBROADCASTB X3, X3
	VPBROADCASTW bandReader_unit(READER), Y4

block:
	BEGIN_BLOCK
	MOVQ  bandReader_mask(READER), R14
	MOVQ  R14, R13
	ANDQ  MASK, R13
	MOVQ  R13, OLD
	XORL  CORRECTIONS, CORRECTIONS
	CMPQ  bandReader_emptyBlocks(READER), $0
	JNE   empty
	XORQ  R13, R14
	LEAQ  ZEROS, ZERO
	LEAQ  ·setBits(SB), INDEX
	VPXOR X0, X0, X0
	LIST(0)
	LIST(1)
	LIST(2)
	LIST(3)
	LIST(4)
	LIST(5)
	LIST(6)
	LIST(7)
	MOVQ  ZERO, ZEROS_END
	LEAQ  ZEROS, ZERO
	DECQ  ZERO
	PCALIGN $32

symbol:
	PEEK(const_bandBits)
	REFILL

entry:
	LOOK_UP
	ADDL    R14, K
	ADDQ    R14, ZERO
	CMPQ    ZERO, ZEROS_END
	JCC     bad
	VALUE
	CONSUME
	MOVBLZX (ZERO), INDEX
	MOVL    INDEX, LENGTH
	SUBL    K, LENGTH
	MOVL    INDEX, K
	STORE

	// A code and 32 correction bits leave enough bits in the buffer for the next index.
corrections:
	CMPL LENGTH, $32
	JHI  many
	TAKE
	CMPL K, bandReader_last(READER)
	JNE  symbol

	MOVQ         step+16(FP), R13
	TESTQ        R13, R13
	JEQ          next
	PDEPQ        OLD, CORRECTIONS, R13
	VMOVQ        R13, X0
	VPBROADCASTQ X0, Y0
	CORRECT(0)
	CORRECT(1)
	CORRECT(2)
	CORRECT(3)

next:
	END_BLOCK
	VZEROUPPER
	RET

special:
	TESTL LENGTH, LENGTH
	JEQ   long
	END_OF_BLOCK

	// The rest of the band has only correction bits.
empty:
	DECQ    bandReader_emptyBlocks(READER)
	CMPQ    OLD, $0
	JEQ     next
	REFILL
	INCL    K
	SHLXQ   K, OLD, LENGTH
	POPCNTQ LENGTH, LENGTH
	MOVQ    bandReader_last(READER), K
	JMP     corrections

many:
	LEAL -32(LENGTH), INDEX
	MOVL $32, LENGTH
	TAKE
	REFILL
	MOVL INDEX, LENGTH
	JMP  corrections

long:
	LONG(const_bandBits)
	JMP entry

bad:
	MOVQ $-1, ret+80(FP)
	VZEROUPPER
	RET

#define COPY(i) \
	VMOVDQU (16*i)(SI), X0 \
	VMOVDQU X0, (32*i)(DI)

// func interleave(to *int16, from *block)
TEXT ·interleave(SB), NOSPLIT, $0-16
	MOVQ to+0(FP), DI
	MOVQ from+8(FP), SI
	COPY(0)
	COPY(1)
	COPY(2)
	COPY(3)
	COPY(4)
	COPY(5)
	COPY(6)
	COPY(7)
	RET
