#include "textflag.h"

// Both kernels keep the sums for each row of the tile in two vector registers, called left and right. They use the
// general registers as follows:
//
//	DI, DX  the current row of c, and its stride in bytes
//	SI, AX  the current column of a, in rows 0 and 4
//	R8, R9  the stride of a in bytes, and three times that stride
//	BX      the current row of b
//	CX      the remaining depth
//	R10     the next row of c to prefetch
//	R11     the distance between columns of a, in bytes
//
// The macros depend on VECTOR_BYTES, XOR, A_VALUE, B_LEFT and B_RIGHT, which each kernel defines.

#define COMPUTE_ADDRESSES \
	SHLQ $2, DX         \
	SHLQ $2, R8         \
	SHLQ $2, R11        \
	LEAQ (R8)(R8*2), R9 \
	LEAQ (SI)(R8*4), AX \
	MOVQ DI, R10

// BEGIN_ROW clears a row's sums, and prefetches the row of c that will receive them.
#define BEGIN_ROW(a, left, right) \
	XOR        left, left, left        \
	XOR        right, right, right     \
	PREFETCHT0 (R10)                   \
	PREFETCHT0 (2*VECTOR_BYTES-4)(R10) \
	ADDQ       DX, R10

// MULTIPLY_ROW multiplies the current row of b by the value at address a, and adds the products to a row's sums.
#define MULTIPLY_ROW(a, left, right) \
	VBROADCASTSS a, A_VALUE            \
	VFMADD231PS  B_LEFT, A_VALUE, left \
	VFMADD231PS  B_RIGHT, A_VALUE, right

#define STORE_ROW(a, left, right) \
	VMOVUPS left, (DI)              \
	VMOVUPS right, VECTOR_BYTES(DI) \
	ADDQ    DX, DI

#define ACCUMULATE_ROW(a, left, right) \
	VADDPS (DI), left, left               \
	VADDPS VECTOR_BYTES(DI), right, right \
	STORE_ROW(a, left, right)

#define VECTOR_BYTES 64
#define XOR VPXORD
#define A_VALUE Z16
#define B_LEFT Z17
#define B_RIGHT Z18
#define FOR_8_ROWS(do) \
	do((SI), Z0, Z1)         \
	do((SI)(R8*1), Z2, Z3)   \
	do((SI)(R8*2), Z4, Z5)   \
	do((SI)(R9*1), Z6, Z7)   \
	do((AX), Z8, Z9)         \
	do((AX)(R8*1), Z10, Z11) \
	do((AX)(R8*2), Z12, Z13) \
	do((AX)(R9*1), Z14, Z15)

// func tileAVX512(c, a, b *float32, cStride, aStride, aStep, depth int, accumulate bool)
TEXT ·tileAVX512(SB), NOSPLIT, $0-57
	MOVQ c+0(FP), DI
	MOVQ a+8(FP), SI
	MOVQ b+16(FP), BX
	MOVQ cStride+24(FP), DX
	MOVQ aStride+32(FP), R8
	MOVQ aStep+40(FP), R11
	MOVQ depth+48(FP), CX
	COMPUTE_ADDRESSES
	FOR_8_ROWS(BEGIN_ROW)
	PCALIGN $32

next:
	VMOVUPS (BX), B_LEFT
	VMOVUPS 64(BX), B_RIGHT
	PREFETCHT0 1024(BX) // fetch b from the L2 cache, 8 rows ahead
	PREFETCHT0 1088(BX)
	FOR_8_ROWS(MULTIPLY_ROW)
	ADDQ $128, BX
	ADDQ R11, SI
	ADDQ R11, AX
	DECQ CX
	JNZ  next

	CMPB accumulate+56(FP), $0
	JEQ  overwrite
	FOR_8_ROWS(ACCUMULATE_ROW)
	VZEROUPPER
	RET

overwrite:
	FOR_8_ROWS(STORE_ROW)
	VZEROUPPER
	RET

#undef VECTOR_BYTES
#undef XOR
#undef A_VALUE
#undef B_LEFT
#undef B_RIGHT

#define VECTOR_BYTES 32
#define XOR VPXOR
#define A_VALUE Y12
#define B_LEFT Y13
#define B_RIGHT Y14
#define FOR_6_ROWS(do) \
	do((SI), Y0, Y1)       \
	do((SI)(R8*1), Y2, Y3) \
	do((SI)(R8*2), Y4, Y5) \
	do((SI)(R9*1), Y6, Y7) \
	do((AX), Y8, Y9)       \
	do((AX)(R8*1), Y10, Y11)

// func tileAVX2(c, a, b *float32, cStride, aStride, aStep, depth int, accumulate bool)
TEXT ·tileAVX2(SB), NOSPLIT, $0-57
	MOVQ c+0(FP), DI
	MOVQ a+8(FP), SI
	MOVQ b+16(FP), BX
	MOVQ cStride+24(FP), DX
	MOVQ aStride+32(FP), R8
	MOVQ aStep+40(FP), R11
	MOVQ depth+48(FP), CX
	COMPUTE_ADDRESSES
	FOR_6_ROWS(BEGIN_ROW)
	PCALIGN $32

next:
	VMOVUPS (BX), B_LEFT
	VMOVUPS 32(BX), B_RIGHT
	FOR_6_ROWS(MULTIPLY_ROW)
	ADDQ $64, BX
	ADDQ R11, SI
	ADDQ R11, AX
	DECQ CX
	JNZ  next

	CMPB accumulate+56(FP), $0
	JEQ  overwrite
	FOR_6_ROWS(ACCUMULATE_ROW)
	VZEROUPPER
	RET

overwrite:
	FOR_6_ROWS(STORE_ROW)
	VZEROUPPER
	RET
