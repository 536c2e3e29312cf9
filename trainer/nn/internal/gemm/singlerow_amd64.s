#include "go_asm.h"
#include "textflag.h"

// addDots uses the registers as follows:
//
//	DI, R10  the current slice, and the number of remaining slices
//	BX       the current column within the slice
//	SI       that column of a
//	AX, DX   that column in rows 0 and 4 of b
//	R8, R9   the stride of b in bytes, and three times that stride
//	R11      the next address to prefetch
//	Y8       the sums of the current slice

#define MULTIPLY_ADD(offset, column) \
	VBROADCASTSS offset(SI), Y9 \
	VFMADD231PS  column, Y9, Y8

// FOUR_COLUMNS loads rows 0 to 3 into the lower halves of the registers, and rows 4 to 7 into the upper halves. It
// then transposes the 4×4 matrix in each half.
#define FOUR_COLUMNS(offset) \
	VMOVUPS     offset(AX), X0               \
	VMOVUPS     offset(AX)(R8*1), X1         \
	VMOVUPS     offset(AX)(R8*2), X2         \
	VMOVUPS     offset(AX)(R9*1), X3         \
	VINSERTF128 $1, offset(DX), Y0, Y0       \
	VINSERTF128 $1, offset(DX)(R8*1), Y1, Y1 \
	VINSERTF128 $1, offset(DX)(R8*2), Y2, Y2 \
	VINSERTF128 $1, offset(DX)(R9*1), Y3, Y3 \
	VUNPCKLPS   Y1, Y0, Y4                   \
	VUNPCKHPS   Y1, Y0, Y5                   \
	VUNPCKLPS   Y3, Y2, Y6                   \
	VUNPCKHPS   Y3, Y2, Y7                   \
	VUNPCKLPD   Y6, Y4, Y0                   \
	VUNPCKHPD   Y6, Y4, Y1                   \
	VUNPCKLPD   Y7, Y5, Y2                   \
	VUNPCKHPD   Y7, Y5, Y3                   \
	MULTIPLY_ADD(offset, Y0)                 \
	MULTIPLY_ADD((offset+4), Y1)             \
	MULTIPLY_ADD((offset+8), Y2)             \
	MULTIPLY_ADD((offset+12), Y3)

#define LOAD_FOUR_ROWS(from, to) \
	VMOVSS    (from), to                  \
	VINSERTPS $0x10, (from)(R8*1), to, to \
	VINSERTPS $0x20, (from)(R8*2), to, to \
	VINSERTPS $0x30, (from)(R9*1), to, to

#define ONE_COLUMN \
	LOAD_FOUR_ROWS(AX, X0)     \
	LOAD_FOUR_ROWS(DX, X1)     \
	VINSERTF128 $1, X1, Y0, Y0 \
	MULTIPLY_ADD(0, Y0)

#define COMPUTE_ADDRESSES \
	MOVQ dotSlice_a(DI), SI \
	MOVQ dotSlice_b(DI), AX \
	LEAQ (SI)(BX*4), SI     \
	LEAQ (AX)(BX*4), AX     \
	LEAQ (AX)(R8*4), DX

#define PREFETCH_TWO_LINES \
	PREFETCHT0 (R11)   \
	PREFETCHT0 64(R11) \
	ADDQ       $128, R11

#define ADVANCE(columns) \
	ADDQ $(4*columns), SI \
	ADDQ $(4*columns), AX \
	ADDQ $(4*columns), DX \
	SUBQ $columns, CX

// func addDots(slices *dotSlice, n, bStride, depthLimit int, prefetch *float32)
TEXT ·addDots(SB), NOSPLIT, $0-40
	MOVQ bStride+16(FP), R8
	SHLQ $2, R8
	LEAQ (R8)(R8*2), R9
	MOVQ prefetch+32(FP), R11
	XORQ BX, BX

	// The slices take turns, each with a cache line of every row. CX is the end of these columns.
sixteenColumns:
	MOVQ slices+0(FP), DI
	MOVQ n+8(FP), R10
	LEAQ 16(BX), CX
	CMPQ CX, depthLimit+24(FP)
	JGT  finishSlice

turn:
	CMPQ    CX, dotSlice_depth(DI)
	JGT     nextTurn
	COMPUTE_ADDRESSES
	VMOVUPS dotSlice_sums(DI), Y8
	PREFETCH_TWO_LINES
	FOUR_COLUMNS(0)
	PREFETCH_TWO_LINES
	FOUR_COLUMNS(16)
	PREFETCH_TWO_LINES
	FOUR_COLUMNS(32)
	PREFETCH_TWO_LINES
	FOUR_COLUMNS(48)
	VMOVUPS Y8, dotSlice_sums(DI)

nextTurn:
	ADDQ $dotSlice__size, DI
	DECQ R10
	JNZ  turn
	MOVQ CX, BX
	JMP  sixteenColumns

	// Each slice has up to 15 columns left, which CX counts.
finishSlice:
	MOVQ    dotSlice_depth(DI), BX
	MOVQ    BX, CX
	ANDQ    $15, CX
	JZ      nextSlice
	SUBQ    CX, BX
	COMPUTE_ADDRESSES
	VMOVUPS dotSlice_sums(DI), Y8

fourColumns:
	CMPQ CX, $4
	JLT  oneColumn
	FOUR_COLUMNS(0)
	ADVANCE(4)
	JMP  fourColumns

oneColumn:
	TESTQ CX, CX
	JZ    store
	ONE_COLUMN
	ADVANCE(1)
	JMP   oneColumn

store:
	VMOVUPS Y8, dotSlice_sums(DI)

nextSlice:
	ADDQ $dotSlice__size, DI
	DECQ R10
	JNZ  finishSlice
	VZEROUPPER
	RET
