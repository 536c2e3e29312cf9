#include "textflag.h"

// TRANSPOSE4 transposes two 4×4 matrices of 32-bit values, one in each 128-bit half of Y0 to Y3.
#define TRANSPOSE4 \
	VUNPCKLPS Y1, Y0, Y4 \
	VUNPCKHPS Y1, Y0, Y5 \
	VUNPCKLPS Y3, Y2, Y6 \
	VUNPCKHPS Y3, Y2, Y7 \
	VUNPCKLPD Y6, Y4, Y0 \
	VUNPCKHPD Y6, Y4, Y1 \
	VUNPCKLPD Y7, Y5, Y2 \
	VUNPCKHPD Y7, Y5, Y3

// AHEAD prefetches up to DX rows of size bytes each. It reads the row pointers from R12 up to R14, and
// advances R12. It clobbers AX, DX and R15.
#define AHEAD(size) \
nextRow: \
	CMPQ R12, R14 \
	JEQ  fetched \
	MOVQ (R12), AX \
	MOVQ size, R15 \
	ADDQ AX, R15 \
nextLine: \
	PREFETCHT1 (AX) \
	ADDQ $64, AX \
	CMPQ AX, R15 \
	JCS  nextLine \
	PREFETCHT1 -1(R15) \
	ADDQ $8, R12 \
	DECQ DX \
	JNZ  nextRow \
fetched:

// ARGUMENTS loads the arguments that are common to the copy, conversion and split functions.
#define ARGUMENTS \
	MOVQ rows_base+16(FP), SI \
	MOVQ from+40(FP), R13 \
	MOVQ n+48(FP), CX \
	MOVQ ahead_Rows_base+56(FP), R12 \
	MOVQ ahead_Rows_len+64(FP), R14 \
	LEAQ (R12)(R14*8), R14

// ROWS applies MOVE to each row, width values at a time. MOVE copies the values at index BX from the row
// at R9 to the row at DI. The last vector in a row may overlap the previous one.
#define ROWS(width, MOVE) \
	ARGUMENTS \
	MOVQ dst+0(FP), DI \
	MOVQ rows_len+24(FP), R8 \
	SUBQ $width, CX \
row: \
	MOVQ pace+88(FP), DX \
	AHEAD(ahead_Size+80(FP)) \
	MOVQ (SI), R9 \
	ADDQ R13, R9 \
	XORQ BX, BX \
vector: \
	MOVE \
	ADDQ $width, BX \
	CMPQ BX, CX \
	JLT  vector \
	MOVQ CX, BX \
	MOVE \
	ADDQ $8, SI \
	ADDQ stride+8(FP), DI \
	DECQ R8 \
	JNZ  row \
	VZEROUPPER

#define COPY32 VMOVUPS (R9)(BX*1), Y0; VMOVUPS Y0, (DI)(BX*1)
#define FROMINT32 VCVTDQ2PS (R9)(BX*4), X0; VMOVUPS X0, (DI)(BX*4)
#define FROMINT64 VCVTQQ2PSY (R9)(BX*8), X0; VMOVUPS X0, (DI)(BX*4)
#define FROMFLOAT64 VCVTPD2PSY (R9)(BX*8), X0; VMOVUPS X0, (DI)(BX*4)

// PAIR loads 16 bytes at offset R13 from each of the rows low and high into the two halves of Y. SI
// points to the list of row pointers.
#define PAIR(low, high, X, Y) \
	MOVQ (8*low)(SI), AX \
	MOVQ (8*high)(SI), DX \
	VMOVUPS (AX)(R13*1), X \
	VINSERTF128 $1, (DX)(R13*1), Y, Y

// LINE writes a cache line of a column.
#define LINE(STORE, first, second, column) \
	STORE first, (column)(BX*1) \
	STORE second, 32(column)(BX*1)

// func Prefetch(rows []Row, size int)
TEXT ·Prefetch(SB), NOSPLIT, $0-32
	MOVQ rows_base+0(FP), R12
	MOVQ rows_len+8(FP), DX
	LEAQ (R12)(DX*8), R14
	AHEAD(size+24(FP))
	RET

// func Fence()
TEXT ·Fence(SB), NOSPLIT, $0-0
	SFENCE
	RET

// func copy32(dst unsafe.Pointer, stride int, rows []Row, from, n int, ahead Ahead, pace int)
TEXT ·copy32(SB), NOSPLIT, $0-96
	ROWS(32, COPY32)
	RET

// func fromInt32(dst unsafe.Pointer, stride int, rows []Row, from, n int, ahead Ahead, pace int)
TEXT ·fromInt32(SB), NOSPLIT, $0-96
	ROWS(4, FROMINT32)
	RET

// func fromInt64(dst unsafe.Pointer, stride int, rows []Row, from, n int, ahead Ahead, pace int)
TEXT ·fromInt64(SB), NOSPLIT, $0-96
	ROWS(4, FROMINT64)
	RET

// func fromFloat64(dst unsafe.Pointer, stride int, rows []Row, from, n int, ahead Ahead, pace int)
TEXT ·fromFloat64(SB), NOSPLIT, $0-96
	ROWS(4, FROMFLOAT64)
	RET

// func split4(columns *[4]unsafe.Pointer, bypass bool, rows []Row, from, n int, ahead Ahead, pace int)
TEXT ·split4(SB), NOSPLIT, $0-96
	ARGUMENTS
	MOVQ columns+0(FP), AX
	MOVQ (AX), R8
	MOVQ 8(AX), R9
	MOVQ 16(AX), R10
	MOVQ 24(AX), R11
	XORQ BX, BX

lines:
	MOVQ pace+88(FP), DX
	AHEAD(ahead_Size+80(FP))
	PAIR(0, 4, X0, Y0)
	PAIR(1, 5, X1, Y1)
	PAIR(2, 6, X2, Y2)
	PAIR(3, 7, X3, Y3)
	TRANSPOSE4
	VMOVAPS Y0, Y8
	VMOVAPS Y1, Y9
	VMOVAPS Y2, Y10
	VMOVAPS Y3, Y11
	PAIR(8, 12, X0, Y0)
	PAIR(9, 13, X1, Y1)
	PAIR(10, 14, X2, Y2)
	PAIR(11, 15, X3, Y3)
	TRANSPOSE4
	CMPB bypass+8(FP), $0
	JEQ  cached
	LINE(VMOVNTPS, Y8, Y0, R8)
	LINE(VMOVNTPS, Y9, Y1, R9)
	LINE(VMOVNTPS, Y10, Y2, R10)
	LINE(VMOVNTPS, Y11, Y3, R11)
	JMP  written

cached:
	LINE(VMOVUPS, Y8, Y0, R8)
	LINE(VMOVUPS, Y9, Y1, R9)
	LINE(VMOVUPS, Y10, Y2, R10)
	LINE(VMOVUPS, Y11, Y3, R11)

written:
	ADDQ $128, SI
	ADDQ $64, BX
	SUBQ $16, CX
	JNZ  lines
	VZEROUPPER
	RET

// func split8(columns *[4]unsafe.Pointer, bypass bool, rows []Row, from, n int, ahead Ahead, pace int)
TEXT ·split8(SB), NOSPLIT, $0-96
	ARGUMENTS
	MOVQ columns+0(FP), AX
	MOVQ (AX), R8
	MOVQ 8(AX), R9
	XORQ BX, BX

lines:
	MOVQ pace+88(FP), DX
	AHEAD(ahead_Size+80(FP))
	PAIR(0, 2, X0, Y0)
	PAIR(1, 3, X1, Y1)
	VUNPCKLPD Y1, Y0, Y8
	VUNPCKHPD Y1, Y0, Y9
	PAIR(4, 6, X0, Y0)
	PAIR(5, 7, X1, Y1)
	VUNPCKLPD Y1, Y0, Y2
	VUNPCKHPD Y1, Y0, Y3
	CMPB bypass+8(FP), $0
	JEQ  cached
	LINE(VMOVNTPS, Y8, Y2, R8)
	LINE(VMOVNTPS, Y9, Y3, R9)
	JMP  written

cached:
	LINE(VMOVUPS, Y8, Y2, R8)
	LINE(VMOVUPS, Y9, Y3, R9)

written:
	ADDQ $64, SI
	ADDQ $64, BX
	SUBQ $8, CX
	JNZ  lines
	VZEROUPPER
	RET

// func join4(strip unsafe.Pointer, stride int, columns *[4]unsafe.Pointer, n int)
TEXT ·join4(SB), NOSPLIT, $0-32
	MOVQ strip+0(FP), DI
	MOVQ stride+8(FP), DX
	MOVQ columns+16(FP), AX
	MOVQ n+24(FP), CX
	MOVQ (AX), R8
	MOVQ 8(AX), R9
	MOVQ 16(AX), R10
	MOVQ 24(AX), R11
	LEAQ (DX)(DX*2), SI
	XORQ BX, BX

rows8:
	VMOVUPS      (R8)(BX*1), Y0
	VMOVUPS      (R9)(BX*1), Y1
	VMOVUPS      (R10)(BX*1), Y2
	VMOVUPS      (R11)(BX*1), Y3
	TRANSPOSE4
	VMOVUPS      X0, (DI)
	VMOVUPS      X1, (DI)(DX*1)
	VMOVUPS      X2, (DI)(DX*2)
	VMOVUPS      X3, (DI)(SI*1)
	LEAQ         (DI)(DX*4), DI
	VEXTRACTF128 $1, Y0, (DI)
	VEXTRACTF128 $1, Y1, (DI)(DX*1)
	VEXTRACTF128 $1, Y2, (DI)(DX*2)
	VEXTRACTF128 $1, Y3, (DI)(SI*1)
	LEAQ         (DI)(DX*4), DI
	ADDQ         $32, BX
	SUBQ         $8, CX
	JNZ          rows8
	VZEROUPPER
	RET

// func join8(strip unsafe.Pointer, stride int, columns *[4]unsafe.Pointer, n int)
TEXT ·join8(SB), NOSPLIT, $0-32
	MOVQ strip+0(FP), DI
	MOVQ stride+8(FP), DX
	MOVQ columns+16(FP), AX
	MOVQ n+24(FP), CX
	MOVQ (AX), R8
	MOVQ 8(AX), R9
	LEAQ (DX)(DX*2), SI
	XORQ BX, BX

rows4:
	VMOVUPD      (R8)(BX*1), Y0
	VMOVUPD      (R9)(BX*1), Y1
	VUNPCKLPD    Y1, Y0, Y2
	VUNPCKHPD    Y1, Y0, Y3
	VMOVUPD      X2, (DI)
	VMOVUPD      X3, (DI)(DX*1)
	VEXTRACTF128 $1, Y2, (DI)(DX*2)
	VEXTRACTF128 $1, Y3, (DI)(SI*1)
	LEAQ         (DI)(DX*4), DI
	ADDQ         $32, BX
	SUBQ         $4, CX
	JNZ          rows4
	VZEROUPPER
	RET
