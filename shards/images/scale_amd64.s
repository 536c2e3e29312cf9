#include "textflag.h"

// low brings the channels of the first two pixels of four together, as words: r0 r1 g0
// g1 b0 b1 x0 x1. high does so with the last two.
DATA low<>+0(SB)/8, $0x8005800180048000
DATA low<>+8(SB)/8, $0x8007800380068002
DATA low<>+16(SB)/8, $0x8005800180048000
DATA low<>+24(SB)/8, $0x8007800380068002
GLOBL low<>(SB), RODATA|NOPTR, $32

DATA high<>+0(SB)/8, $0x800d8009800c8008
DATA high<>+8(SB)/8, $0x800f800b800e800a
DATA high<>+16(SB)/8, $0x800d8009800c8008
DATA high<>+24(SB)/8, $0x800f800b800e800a
GLOBL high<>(SB), RODATA|NOPTR, $32

// half is whole/2, for rounding.
DATA half<>+0(SB)/4, $4096
GLOBL half<>(SB), RODATA|NOPTR, $4

// func scaleLineAVX2(dst, src []byte, first []int32, wide []uint32, n int)
//
// It computes four pixels at a time, from four source pixels of each at a time. Y0 has
// the sums of the first and the third, Y1 those of the others.
TEXT ·scaleLineAVX2(SB), NOSPLIT, $0-104
	MOVQ         dst_base+0(FP), DI
	MOVQ         src_base+24(FP), SI
	MOVQ         first_base+48(FP), R8
	MOVQ         first_len+56(FP), CX
	LEAQ         (R8)(CX*4), CX
	MOVQ         wide_base+72(FP), R9
	MOVQ         n+96(FP), R10
	VMOVDQU      low<>(SB), Y8
	VMOVDQU      high<>(SB), Y9
	VPBROADCASTD half<>(SB), Y10

results:
	MOVLQSX (R8), R11
	MOVLQSX 4(R8), R12
	MOVLQSX 8(R8), R13
	MOVLQSX 12(R8), DX
	MOVQ    SI, BX
	MOVQ    R10, AX
	VMOVDQA Y10, Y0
	VMOVDQA Y10, Y1

sources:
	VMOVDQU     (BX)(R11*4), X2
	VMOVDQU     (BX)(R12*4), X3
	VINSERTI128 $1, (BX)(R13*4), Y2, Y2
	VINSERTI128 $1, (BX)(DX*4), Y3, Y3
	VPSHUFB     Y8, Y2, Y4
	VPSHUFB     Y9, Y2, Y5
	VPSHUFB     Y8, Y3, Y6
	VPSHUFB     Y9, Y3, Y7
	VPMADDWD    (R9), Y4, Y4
	VPMADDWD    32(R9), Y5, Y5
	VPMADDWD    64(R9), Y6, Y6
	VPMADDWD    96(R9), Y7, Y7
	VPADDD      Y4, Y0, Y0
	VPADDD      Y6, Y1, Y1
	VPADDD      Y5, Y0, Y0
	VPADDD      Y7, Y1, Y1
	ADDQ        $16, BX
	ADDQ        $128, R9
	SUBQ        $4, AX
	JNE         sources

	VPSRAD    $13, Y0, Y0
	VPSRAD    $13, Y1, Y1
	VPACKSSDW Y1, Y0, Y0
	VPACKUSWB Y0, Y0, Y0
	VPERMQ    $0x08, Y0, Y0
	VMOVDQU   X0, (DI)
	ADDQ      $16, DI
	ADDQ      $16, R8
	CMPQ      R8, CX
	JLT       results
	VZEROUPPER
	RET

// func sumLinesAVX2(dst, lines []byte, weights []int16)
//
// It computes 32 bytes at a time, from two lines at a time.
TEXT ·sumLinesAVX2(SB), NOSPLIT, $0-72
	MOVQ         dst_base+0(FP), DI
	MOVQ         dst_len+8(FP), DX
	MOVQ         lines_base+24(FP), SI
	MOVQ         weights_base+48(FP), R8
	MOVQ         weights_len+56(FP), R9
	LEAQ         (DI)(DX*1), CX
	VPXOR        Y11, Y11, Y11
	VPBROADCASTD half<>(SB), Y12

block:
	VMOVDQA Y12, Y0
	VMOVDQA Y12, Y1
	VMOVDQA Y12, Y2
	VMOVDQA Y12, Y3
	MOVQ    SI, R10
	XORL    AX, AX

two:
	VPBROADCASTD (R8)(AX*2), Y4
	VMOVDQU      (R10), Y5
	VMOVDQU      (R10)(DX*1), Y6
	LEAQ         (R10)(DX*2), R10
	VPUNPCKLBW   Y6, Y5, Y7
	VPUNPCKHBW   Y6, Y5, Y9
	VPUNPCKLBW   Y11, Y7, Y6
	VPUNPCKHBW   Y11, Y7, Y7
	VPUNPCKLBW   Y11, Y9, Y8
	VPUNPCKHBW   Y11, Y9, Y9
	VPMADDWD     Y4, Y6, Y6
	VPMADDWD     Y4, Y7, Y7
	VPMADDWD     Y4, Y8, Y8
	VPMADDWD     Y4, Y9, Y9
	VPADDD       Y6, Y0, Y0
	VPADDD       Y7, Y1, Y1
	VPADDD       Y8, Y2, Y2
	VPADDD       Y9, Y3, Y3
	ADDQ         $2, AX
	CMPQ         AX, R9
	JLT          two

	VPSRAD    $13, Y0, Y0
	VPSRAD    $13, Y1, Y1
	VPSRAD    $13, Y2, Y2
	VPSRAD    $13, Y3, Y3
	VPACKSSDW Y1, Y0, Y0
	VPACKSSDW Y3, Y2, Y2
	VPACKUSWB Y2, Y0, Y0
	VMOVDQU   Y0, (DI)
	ADDQ      $32, SI
	ADDQ      $32, DI
	CMPQ      DI, CX
	JLT       block
	VZEROUPPER
	RET
