#include "textflag.h"

// WORDS zero-extends eight constant bytes into the 32-bit lanes of Y. It clobbers AX.
#define WORDS(bytes, X, Y) \
	MOVQ      $bytes, AX \
	VMOVQ     AX, X      \
	VPMOVZXBD X, Y

// func pickChannelAVX2(dst, line []byte, shift int)
//
// It copies 32 pixels at a time.
TEXT ·pickChannelAVX2(SB), NOSPLIT, $0-56
	MOVQ         dst_base+0(FP), DI
	MOVQ         dst_len+8(FP), CX
	MOVQ         line_base+24(FP), SI
	MOVQ         shift+48(FP), AX
	VMOVQ        AX, X4
	VPBROADCASTD X4, Y4
	WORDS(-1, X5, Y5)
	WORDS(0x0703060205010400, X6, Y6)
	VPSLLVD      Y4, Y5, Y5

pixels:
	VPAND     (SI), Y5, Y0
	VPAND     32(SI), Y5, Y1
	VPAND     64(SI), Y5, Y2
	VPAND     96(SI), Y5, Y3
	VPSRLVD   Y4, Y0, Y0
	VPSRLVD   Y4, Y1, Y1
	VPSRLVD   Y4, Y2, Y2
	VPSRLVD   Y4, Y3, Y3
	VPACKSSDW Y1, Y0, Y0
	VPACKSSDW Y3, Y2, Y2
	VPACKUSWB Y2, Y0, Y0
	VPERMD    Y0, Y6, Y0
	VMOVDQU   Y0, (DI)
	ADDQ      $128, SI
	ADDQ      $32, DI
	SUBQ      $32, CX
	JNE       pixels
	VZEROUPPER
	RET

// colors is a shuffle mask that selects the RGB bytes of four pixels.
DATA colors<>+0(SB)/8, $0x0908060504020100
DATA colors<>+8(SB)/8, $0x000000000e0d0c0a
GLOBL colors<>(SB), RODATA|NOPTR, $16

// func dropAlphaAVX2(dst, line []byte)
//
// It copies 8 pixels at a time.
TEXT ·dropAlphaAVX2(SB), NOSPLIT, $0-48
	MOVQ           dst_base+0(FP), DI
	MOVQ           line_base+24(FP), SI
	MOVQ           line_len+32(FP), CX
	VBROADCASTI128 colors<>(SB), Y2
	WORDS(0x060504020100, X3, Y3)

pixels:
	VMOVDQU      (SI), Y0
	VPSHUFB      Y2, Y0, Y0
	VPERMD       Y0, Y3, Y0
	VEXTRACTI128 $1, Y0, X1
	VMOVDQU      X0, (DI)
	VMOVQ        X1, 16(DI)
	ADDQ         $32, SI
	ADDQ         $24, DI
	SUBQ         $32, CX
	JNE          pixels
	VZEROUPPER
	RET

// func storeFloatsAVX2(dst, pix []byte, shift int, f *floatFormula)
//
// It converts 8 pixels at a time.
TEXT ·storeFloatsAVX2(SB), NOSPLIT, $0-64
	MOVQ         dst_base+0(FP), DI
	MOVQ         dst_len+8(FP), CX
	MOVQ         pix_base+24(FP), SI
	MOVQ         shift+48(FP), AX
	VMOVQ        AX, X4
	VPBROADCASTD X4, Y4
	WORDS(-1, X5, Y5)
	MOVQ         f+56(FP), AX
	VBROADCASTSS (AX), Y6
	VBROADCASTSS 4(AX), Y7
	VBROADCASTSS 8(AX), Y8
	VBROADCASTSS 12(AX), Y9
	XORL         AX, AX

pixels:
	VMOVDQU   (SI)(AX*1), Y0
	VPSRLVD   Y4, Y0, Y0
	VPAND     Y5, Y0, Y0
	VCVTDQ2PS Y0, Y0
	VMULPS    Y6, Y0, Y1
	VMULPS    Y7, Y0, Y0
	VADDPS    Y1, Y0, Y0
	VSUBPS    Y8, Y0, Y0
	VDIVPS    Y9, Y0, Y0
	VMOVUPS   Y0, (DI)(AX*1)
	ADDQ      $32, AX
	CMPQ      AX, CX
	JLT       pixels
	VZEROUPPER
	RET

// func opaqueAVX2(dst, pix []byte)
TEXT ·opaqueAVX2(SB), NOSPLIT, $0-48
	MOVQ     dst_base+0(FP), DI
	MOVQ     dst_len+8(FP), CX
	MOVQ     pix_base+24(FP), SI
	VPCMPEQD Y1, Y1, Y1
	VPSLLD   $24, Y1, Y1
	XORL     AX, AX

pixels:
	VPOR    (SI)(AX*1), Y1, Y0
	VMOVDQU Y0, (DI)(AX*1)
	ADDQ    $32, AX
	CMPQ    AX, CX
	JLT     pixels
	VZEROUPPER
	RET

// func spreadGrayAVX2(line, gray []byte)
TEXT ·spreadGrayAVX2(SB), NOSPLIT, $0-48
	MOVQ     line_base+0(FP), DI
	MOVQ     gray_base+24(FP), SI
	MOVQ     gray_len+32(FP), CX
	VPCMPEQD Y1, Y1, Y1
	VPABSB   Y1, Y1 // each byte is 1
	XORL     AX, AX

pixels:
	VPMOVZXBD (SI)(AX*1), Y0
	VPMULLD   Y1, Y0, Y0
	VMOVDQU   Y0, (DI)(AX*4)
	ADDQ      $8, AX
	CMPQ      AX, CX
	JLT       pixels
	VZEROUPPER
	RET
