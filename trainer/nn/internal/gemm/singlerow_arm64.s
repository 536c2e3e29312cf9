#include "go_asm.h"
#include "textflag.h"

// addDots uses the registers as follows:
//
//	R5, R6      the current slice, which starts with its sums, and the number of remaining slices
//	R1, R7      the current column within the slice, and the slice's depth
//	R0, R4      that column of a, and of the next row of b
//	R2          the stride of b in bytes
//	R9          the next address to prefetch
//	V16, V17    the sums of the current slice
//	V20 to V23  the current values of a, each in all lanes

// FOUR_COLUMNS transposes four values from each of the next four rows, and adds their products to sums.
#define FOUR_COLUMNS(sums) \
	VLD1.P (R4)(R2), [V0.S4]      \
	VLD1.P (R4)(R2), [V1.S4]      \
	VLD1.P (R4)(R2), [V2.S4]      \
	VLD1.P (R4)(R2), [V3.S4]      \
	VZIP1  V1.S4, V0.S4, V4.S4    \
	VZIP2  V1.S4, V0.S4, V5.S4    \
	VZIP1  V3.S4, V2.S4, V6.S4    \
	VZIP2  V3.S4, V2.S4, V7.S4    \
	VZIP1  V6.D2, V4.D2, V0.D2    \
	VZIP2  V6.D2, V4.D2, V1.D2    \
	VZIP1  V7.D2, V5.D2, V2.D2    \
	VZIP2  V7.D2, V5.D2, V3.D2    \
	VFMLA  V0.S4, V20.S4, sums.S4 \
	VFMLA  V1.S4, V21.S4, sums.S4 \
	VFMLA  V2.S4, V22.S4, sums.S4 \
	VFMLA  V3.S4, V23.S4, sums.S4

#define ONE_COLUMN(sums) \
	VLD1.P (R4)(R2), V0.S[0] \
	VLD1.P (R4)(R2), V0.S[1] \
	VLD1.P (R4)(R2), V0.S[2] \
	VLD1.P (R4)(R2), V0.S[3] \
	VFMLA  V0.S4, V20.S4, sums.S4

#define COMPUTE_ADDRESSES \
	MOVD dotSlice_a(R5), R0 \
	MOVD dotSlice_b(R5), R4 \
	ADD  R1<<2, R0          \
	ADD  R1<<2, R4

// MULTIPLY applies columns to the upper and the lower four rows of the current slice.
#define MULTIPLY(columns) \
	VLD1 (R5), [V16.S4, V17.S4] \
	columns(V16)                \
	columns(V17)                \
	VST1 [V16.S4, V17.S4], (R5)

// func addDots(slices *dotSlice, n, bStride, depthLimit int, prefetch *float32)
TEXT ·addDots(SB), NOSPLIT, $0-40
	MOVD bStride+16(FP), R2
	MOVD depthLimit+24(FP), R8
	MOVD prefetch+32(FP), R9
	LSL  $2, R2
	MOVD $0, R1

	// The slices take turns, each with four columns. R3 is the end of these columns.
fourColumns:
	MOVD slices+0(FP), R5
	MOVD n+8(FP), R6
	ADD  $4, R1, R3
	CMP  R8, R3
	BGT  finishSlice

turn:
	MOVD  dotSlice_depth(R5), R7
	CMP   R7, R3
	BGT   nextTurn
	COMPUTE_ADDRESSES
	VLD4R (R0), [V20.S4, V21.S4, V22.S4, V23.S4]
	MULTIPLY(FOUR_COLUMNS)
	PRFM  (R9), PLDL2KEEP
	PRFM  64(R9), PLDL2KEEP
	ADD   $128, R9

nextTurn:
	ADD  $dotSlice__size, R5
	SUBS $1, R6
	BNE  turn
	MOVD R3, R1
	B    fourColumns

	// Each slice has up to 3 columns left.
finishSlice:
	MOVD dotSlice_depth(R5), R7
	AND  $~3, R7, R1

oneColumn:
	CMP   R7, R1
	BEQ   nextSlice
	COMPUTE_ADDRESSES
	VLD1R (R0), [V20.S4]
	MULTIPLY(ONE_COLUMN)
	ADD   $1, R1
	B     oneColumn

nextSlice:
	ADD  $dotSlice__size, R5
	SUBS $1, R6
	BNE  finishSlice
	RET
