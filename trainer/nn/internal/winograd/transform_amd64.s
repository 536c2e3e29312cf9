#include "go_asm.h"
#include "textflag.h"
#include "transform.h"

// The general registers are used as follows:
//
//	R12, R13  the current matrix of dst and of src
//	DI, SI    the current column in that matrix
//	R8, R9    the strides of dst and src, in bytes
//	R10, R11  three times those strides
//	DX, AX    the current column in row 4
//	BX, CX    the remaining matrices and columns

#define SRC0 (SI)
#define SRC1 (SI)(R9*1)
#define SRC2 (SI)(R9*2)
#define SRC3 (SI)(R11*1)
#define SRC4 (AX)
#define SRC5 (AX)(R9*1)

#define DST0 (DI)
#define DST1 (DI)(R8*1)
#define DST2 (DI)(R8*2)
#define DST3 (DI)(R10*1)
#define DST4 (DX)
#define DST5 (DX)(R8*1)

#define T0 Y0
#define T1 Y1
#define T2 Y2
#define T3 Y3
#define T4 Y4
#define T5 Y5
#define T6 Y6
#define POINT_P Y7
#define POINT_Q Y8
#define P_SQUARED Y9
#define Q_SQUARED Y10
#define SCALE_ZERO Y11
#define SCALE_P Y12
#define P_SCALE_P Y13
#define SCALE_Q Y14
#define Q_SCALE_Q Y15

#define LOAD(to, row) VMOVUPS row, to
#define STORE(row, from) VMOVUPS from, row
#define PLUS(to, a, b) VADDPS b, a, to
#define MINUS(to, a, b) VSUBPS b, a, to
#define TIMES(to, a, b) VMULPS b, a, to

// RUN_IF runs body for all columns of all matrices and returns, if the argument t equals value. The other parameters
// name its labels.
#define RUN_IF(value, body, matrix, column, skip) \
	CMPQ R14, $value        \
	JNE  skip               \
matrix:                     \
	MOVQ R12, DI            \
	MOVQ R13, SI            \
	MOVQ cols+64(FP), CX    \
column:                     \
	LEAQ (DI)(R8*4), DX     \
	LEAQ (SI)(R9*4), AX     \
	body                    \
	ADDQ $32, DI            \
	ADDQ $32, SI            \
	SUBQ $8, CX             \
	JGT  column             \
	MOVQ dstStep+40(FP), DX \
	MOVQ srcStep+48(FP), AX \
	LEAQ (R12)(DX*4), R12   \
	LEAQ (R13)(AX*4), R13   \
	DECQ BX                 \
	JNZ  matrix             \
	VZEROUPPER              \
	RET                     \
skip:

// func transformVectors(t transform, dst, src *float32, dstStride, srcStride, dstStep, srcStep, count, cols int)
TEXT ·transformVectors(SB), NOSPLIT, $0-72
	MOVQ t+0(FP), R14
	MOVQ dst+8(FP), R12
	MOVQ src+16(FP), R13
	MOVQ dstStride+24(FP), R8
	MOVQ srcStride+32(FP), R9
	MOVQ count+56(FP), BX
	SHLQ $2, R8
	SHLQ $2, R9
	LEAQ (R8)(R8*2), R10
	LEAQ (R9)(R9*2), R11

	VBROADCASTSS ·factors+0(SB), POINT_P
	VBROADCASTSS ·factors+4(SB), POINT_Q
	VBROADCASTSS ·factors+8(SB), P_SQUARED
	VBROADCASTSS ·factors+12(SB), Q_SQUARED
	VBROADCASTSS ·factors+16(SB), SCALE_ZERO
	VBROADCASTSS ·factors+20(SB), SCALE_P
	VBROADCASTSS ·factors+24(SB), P_SCALE_P
	VBROADCASTSS ·factors+28(SB), SCALE_Q
	VBROADCASTSS ·factors+32(SB), Q_SCALE_Q

	RUN_IF(const_inputTransform, INPUT, matrix0, column0, skip0)
	RUN_IF(const_weightTransform, WEIGHT, matrix1, column1, skip1)
	RUN_IF(const_flippedWeightTransform, FLIPPED_WEIGHT, matrix2, column2, skip2)
	RUN_IF(const_outputTransform, OUTPUT, matrix3, column3, skip3)
	RUN_IF(const_outputGradientTransform, OUTPUT_GRADIENT, matrix4, column4, skip4)
	RUN_IF(const_weightGradientTransform, WEIGHT_GRADIENT, matrix5, column5, skip5)
	UNDEF
