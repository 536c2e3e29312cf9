#include "textflag.h"

// The kernel uses the registers as follows:
//
//	R0, R1      the current row of c, and its stride in bytes
//	R2          the current row of b
//	R3          the remaining depth
//	R4 to R7    the current column of a, in each of the four rows
//	R9          the distance between columns of a, in bytes
//	V0 to V15   the sums, in four registers for each row
//	V16 to V19  a row of b or c
//	V20         the factor by which that row is multiplied
#define FOR_4_ROWS(do) \
	do(R4, V0, V1, V2, V3)   \
	do(R5, V4, V5, V6, V7)   \
	do(R6, V8, V9, V10, V11) \
	do(R7, V12, V13, V14, V15)

#define CLEAR_ROW(a, s0, s1, s2, s3) \
	VMOVI $0, s0.B16 \
	VMOVI $0, s1.B16 \
	VMOVI $0, s2.B16 \
	VMOVI $0, s3.B16

#define MULTIPLY_ADD(s0, s1, s2, s3) \
	VFMLA V16.S4, V20.S4, s0.S4 \
	VFMLA V17.S4, V20.S4, s1.S4 \
	VFMLA V18.S4, V20.S4, s2.S4 \
	VFMLA V19.S4, V20.S4, s3.S4

#define MULTIPLY_ROW(a, s0, s1, s2, s3) \
	VLD1R.P (a)(R9), [V20.S4] \
	MULTIPLY_ADD(s0, s1, s2, s3)

#define STORE_ROW(a, s0, s1, s2, s3) \
	VST1 [s0.S4, s1.S4, s2.S4, s3.S4], (R0) \
	ADD  R1, R0

// Go's assembler has no vector FADD, so ACCUMULATE_ROW adds 1·c, which rounds identically. V20 must contain ones.
#define ACCUMULATE_ROW(a, s0, s1, s2, s3) \
	VLD1 (R0), [V16.S4, V17.S4, V18.S4, V19.S4] \
	MULTIPLY_ADD(s0, s1, s2, s3)                \
	STORE_ROW(a, s0, s1, s2, s3)

// func tileNEON(c, a, b *float32, cStride, aStride, aStep, depth int, accumulate bool)
TEXT ·tileNEON(SB), NOSPLIT, $0-57
	MOVD c+0(FP), R0
	MOVD a+8(FP), R4
	MOVD b+16(FP), R2
	MOVD cStride+24(FP), R1
	MOVD aStride+32(FP), R8
	MOVD aStep+40(FP), R9
	MOVD depth+48(FP), R3
	LSL  $2, R9
	LSL  $2, R1
	ADD  R8<<2, R4, R5
	ADD  R8<<2, R5, R6
	ADD  R8<<2, R6, R7
	FOR_4_ROWS(CLEAR_ROW)

next:
	VLD1.P 64(R2), [V16.S4, V17.S4, V18.S4, V19.S4]
	FOR_4_ROWS(MULTIPLY_ROW)
	SUBS $1, R3
	BNE  next

	MOVBU accumulate+56(FP), R8
	CBZ   R8, overwrite
	FMOVS $1.0, F20
	VDUP  V20.S[0], V20.S4
	FOR_4_ROWS(ACCUMULATE_ROW)
	RET

overwrite:
	FOR_4_ROWS(STORE_ROW)
	RET
