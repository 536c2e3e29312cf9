#include "textflag.h"

// FOR_EACH_ELEMENT applies an operation to a matrix with BX rows and CX columns. DI and SI point to the destination
// and the source, and R8 and R9 are their strides. In each row, it processes 8 values at a time, then 4, then single
// values. AX is the current column.
#define FOR_EACH_ELEMENT(operation) \
	MOVQ CX, R10                   \
	ANDQ $~7, R10                  \
row:                               \
	XORQ AX, AX                    \
	CMPQ AX, R10                   \
	JEQ  four                      \
eight:                             \
	operation(VMOVUPS, VADDPS, Y0) \
	ADDQ $8, AX                    \
	CMPQ AX, R10                   \
	JLT  eight                     \
four:                              \
	TESTQ $4, CX                   \
	JZ   rest                      \
	operation(VMOVUPS, VADDPS, X0) \
	ADDQ $4, AX                    \
rest:                              \
	CMPQ AX, CX                    \
	JEQ  nextRow                   \
single:                            \
	operation(VMOVSS, VADDSS, X0)  \
	INCQ AX                        \
	CMPQ AX, CX                    \
	JLT  single                    \
nextRow:                           \
	LEAQ (DI)(R8*4), DI            \
	LEAQ (SI)(R9*4), SI            \
	DECQ BX                        \
	JNZ  row

#define COPY(move, add, values) \
	move (SI)(AX*4), values \
	move values, (DI)(AX*4)

#define ADD(move, add, values) \
	move (SI)(AX*4), values         \
	add  (DI)(AX*4), values, values \
	move values, (DI)(AX*4)

#define COPY_16(column) \
	VMOVUPS (SI)(column*4), Y0   \
	VMOVUPS 32(SI)(column*4), Y1 \
	VMOVUPS Y0, (DI)(column*4)   \
	VMOVUPS Y1, 32(DI)(column*4)

// func copyAVX2(dst, src *float32, dstStride, srcStride, rows, cols int)
TEXT ·copyAVX2(SB), NOSPLIT, $0-48
	MOVQ dst+0(FP), DI
	MOVQ src+8(FP), SI
	MOVQ dstStride+16(FP), R8
	MOVQ srcStride+24(FP), R9
	MOVQ rows+32(FP), BX
	MOVQ cols+40(FP), CX
	CMPQ CX, $16
	JGE  wide
	FOR_EACH_ELEMENT(COPY)
	VZEROUPPER
	RET

wide:
	// Copy 16 values at a time. The last 16 of a row may overlap the previous ones.
	SUBQ $16, CX

wideRow:
	XORQ AX, AX

sixteen:
	COPY_16(AX)
	ADDQ $16, AX
	CMPQ AX, CX
	JLT  sixteen
	COPY_16(CX)
	LEAQ (DI)(R8*4), DI
	LEAQ (SI)(R9*4), SI
	DECQ BX
	JNZ  wideRow
	VZEROUPPER
	RET

// func addAVX2(dst, src *float32, dstStride, srcStride, rows, cols int)
TEXT ·addAVX2(SB), NOSPLIT, $0-48
	MOVQ dst+0(FP), DI
	MOVQ src+8(FP), SI
	MOVQ dstStride+16(FP), R8
	MOVQ srcStride+24(FP), R9
	MOVQ rows+32(FP), BX
	MOVQ cols+40(FP), CX
	FOR_EACH_ELEMENT(ADD)
	VZEROUPPER
	RET

// func copyEvenColumnsAVX2(dst, src *float32, dstStride, srcStride, rows, cols int)
TEXT ·copyEvenColumnsAVX2(SB), NOSPLIT, $0-48
	MOVQ dst+0(FP), DI
	MOVQ src+8(FP), SI
	MOVQ dstStride+16(FP), R8
	MOVQ srcStride+24(FP), R9
	MOVQ rows+32(FP), BX
	MOVQ cols+40(FP), CX

row:
	XORQ AX, AX

next:
	// Select from columns 0 to 3 and 3 to 6. Column 7 may be past the end of src.
	VMOVUPS (SI)(AX*8), X0
	VSHUFPS $0b11011000, 12(SI)(AX*8), X0, X0
	VMOVUPS X0, (DI)(AX*4)
	ADDQ    $4, AX
	CMPQ    AX, CX
	JLT     next

	LEAQ (DI)(R8*4), DI
	LEAQ (SI)(R9*4), SI
	DECQ BX
	JNZ  row
	RET

// func transposeAVX2(dst, src *float32, dstStride, srcStride, rows, cols int)
TEXT ·transposeAVX2(SB), NOSPLIT, $0-48
	MOVQ dst+0(FP), R12
	MOVQ src+8(FP), R13
	MOVQ dstStride+16(FP), R8
	MOVQ srcStride+24(FP), R9
	MOVQ rows+32(FP), BX
	SHLQ $2, R8          // bytes in a row of dst
	SHLQ $2, R9          // bytes in a row of src
	LEAQ (R8)(R8*2), R10 // bytes in three rows of dst
	LEAQ (R9)(R9*2), R11 // bytes in three rows of src

eightRows:
	MOVQ R12, DI
	MOVQ R13, SI
	MOVQ cols+40(FP), CX

fourColumns:
	// Load rows 0 to 3 into the lower halves of the registers, and rows 4 to 7 into the upper halves.
	LEAQ        (SI)(R9*4), DX
	VMOVUPS     (SI), X0
	VMOVUPS     (SI)(R9*1), X1
	VMOVUPS     (SI)(R9*2), X2
	VMOVUPS     (SI)(R11*1), X3
	VINSERTF128 $1, (DX), Y0, Y0
	VINSERTF128 $1, (DX)(R9*1), Y1, Y1
	VINSERTF128 $1, (DX)(R9*2), Y2, Y2
	VINSERTF128 $1, (DX)(R11*1), Y3, Y3

	// Transpose the 4×4 matrix in each half.
	VUNPCKLPS Y1, Y0, Y4
	VUNPCKHPS Y1, Y0, Y5
	VUNPCKLPS Y3, Y2, Y6
	VUNPCKHPS Y3, Y2, Y7
	VUNPCKLPD Y6, Y4, Y0
	VUNPCKHPD Y6, Y4, Y1
	VUNPCKLPD Y7, Y5, Y2
	VUNPCKHPD Y7, Y5, Y3

	VMOVUPS Y0, (DI)
	VMOVUPS Y1, (DI)(R8*1)
	VMOVUPS Y2, (DI)(R8*2)
	VMOVUPS Y3, (DI)(R10*1)
	LEAQ    (DI)(R8*4), DI
	ADDQ    $16, SI
	SUBQ    $4, CX
	JNZ     fourColumns

	ADDQ $32, R12
	LEAQ (R13)(R9*8), R13
	SUBQ $8, BX
	JNZ  eightRows
	VZEROUPPER
	RET
