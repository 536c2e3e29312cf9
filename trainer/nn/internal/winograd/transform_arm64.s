#include "go_asm.h"
#include "textflag.h"
#include "transform.h"

// The general registers are used as follows:
//
//	R0 to R5   the current column in each row of src
//	R6 to R11  the current column in each row of dst
//	R12, R13   the current matrix of dst and of src
//	R14, R15   the strides of dst and src
//	R19, R20   the steps of dst and src
//	R21, R22   the remaining matrices and columns

#define SRC0 R0
#define SRC1 R1
#define SRC2 R2
#define SRC3 R3
#define SRC4 R4
#define SRC5 R5

#define DST0 R6
#define DST1 R7
#define DST2 R8
#define DST3 R9
#define DST4 R10
#define DST5 R11

// Go's assembler has no vector FADD, FSUB or FMUL, so they are encoded here, and registers are given by number.
#define T0 0
#define T1 1
#define T2 2
#define T3 3
#define T4 4
#define T5 5
#define T6 6
#define POINT_P 7
#define POINT_Q 8
#define P_SQUARED 9
#define Q_SQUARED 10
#define SCALE_ZERO 11
#define SCALE_P 12
#define P_SCALE_P 13
#define SCALE_Q 14
#define Q_SCALE_Q 15

#define LOAD(to, row) FMOVQ.P 16(row), F(to)
#define STORE(row, from) FMOVQ.P F(from), 16(row)
#define PLUS(to, a, b) WORD $(0x4e20d400 | b<<16 | a<<5 | to)
#define MINUS(to, a, b) WORD $(0x4ea0d400 | b<<16 | a<<5 | to)
#define TIMES(to, a, b) WORD $(0x6e20dc00 | b<<16 | a<<5 | to)

#define FIND_ROWS(first, stride, r0, r1, r2, r3, r4, r5) \
	MOVD first, r0         \
	ADD  stride<<2, r0, r1 \
	ADD  stride<<2, r1, r2 \
	ADD  stride<<2, r2, r3 \
	ADD  stride<<2, r3, r4 \
	ADD  stride<<2, r4, r5

// RUN_IF runs body for all columns of all matrices and returns, if the argument t equals value. The other parameters
// name its labels.
#define RUN_IF(value, body, matrix, column, skip) \
	CMP  $value, R23                                        \
	BNE  skip                                               \
matrix:                                                     \
	FIND_ROWS(R13, R15, SRC0, SRC1, SRC2, SRC3, SRC4, SRC5) \
	FIND_ROWS(R12, R14, DST0, DST1, DST2, DST3, DST4, DST5) \
	MOVD cols+64(FP), R22                                   \
column:                                                     \
	body                                                    \
	SUBS $4, R22                                            \
	BGT  column                                             \
	ADD  R19<<2, R12                                        \
	ADD  R20<<2, R13                                        \
	SUBS $1, R21                                            \
	BNE  matrix                                             \
	RET                                                     \
skip:

// func transformVectors(t transform, dst, src *float32, dstStride, srcStride, dstStep, srcStep, count, cols int)
TEXT ·transformVectors(SB), NOSPLIT, $0-72
	MOVD t+0(FP), R23
	MOVD dst+8(FP), R12
	MOVD src+16(FP), R13
	MOVD dstStride+24(FP), R14
	MOVD srcStride+32(FP), R15
	MOVD dstStep+40(FP), R19
	MOVD srcStep+48(FP), R20
	MOVD count+56(FP), R21

	MOVD $·factors(SB), R0
	VLD1R.P 4(R0), [V7.S4] // POINT_P
	VLD1R.P 4(R0), [V8.S4] // POINT_Q
	VLD1R.P 4(R0), [V9.S4] // P_SQUARED
	VLD1R.P 4(R0), [V10.S4] // Q_SQUARED
	VLD1R.P 4(R0), [V11.S4] // SCALE_ZERO
	VLD1R.P 4(R0), [V12.S4] // SCALE_P
	VLD1R.P 4(R0), [V13.S4] // P_SCALE_P
	VLD1R.P 4(R0), [V14.S4] // SCALE_Q
	VLD1R.P 4(R0), [V15.S4] // Q_SCALE_Q

	RUN_IF(const_inputTransform, INPUT, matrix0, column0, skip0)
	RUN_IF(const_weightTransform, WEIGHT, matrix1, column1, skip1)
	RUN_IF(const_flippedWeightTransform, FLIPPED_WEIGHT, matrix2, column2, skip2)
	RUN_IF(const_outputTransform, OUTPUT, matrix3, column3, skip3)
	RUN_IF(const_outputGradientTransform, OUTPUT_GRADIENT, matrix4, column4, skip4)
	RUN_IF(const_weightGradientTransform, WEIGHT_GRADIENT, matrix5, column5, skip5)
	UNDEF
