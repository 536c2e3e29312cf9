#include "textflag.h"

// EIGHT normalizes eight values into Y0, stores them, and jumps to done after the last.
#define EIGHT(factor, addend, STORE) \
	VPMOVZXBD (SI)(BX*1), Y0 \
	VCVTDQ2PS Y0, Y0         \
	VMULPS    factor, Y0, Y0 \
	VADDPS    addend, Y0, Y0 \
	STORE                    \
	ADDQ      $8, BX         \
	CMPQ      BX, CX         \
	JEQ       done

#define PERIOD(STORE) \
	EIGHT(Y2, Y5, STORE) \
	EIGHT(Y3, Y6, STORE) \
	EIGHT(Y4, Y7, STORE)

#define FLOAT32 VMOVUPS Y0, (DI)(BX*4)

#define FLOAT16 VCVTPS2PH $0, Y0, (DI)(BX*2)

#define BFLOAT16 \
	VPSLLD       $15, Y0, Y1 \
	VPSRLD       $31, Y1, Y1 \
	VPADDD       Y8, Y0, Y0  \
	VPADDD       Y1, Y0, Y0  \
	VPSRLD       $16, Y0, Y0 \
	VEXTRACTI128 $1, Y0, X1  \
	VPACKUSDW    X1, X0, X0  \
	VMOVDQU      X0, (DI)(BX*2)

// func normalizeAVX2(dst, values []byte, n *norm, float16, bfloat16 bool)
TEXT ·normalizeAVX2(SB), NOSPLIT, $0-58
	MOVQ     dst_base+0(FP), DI
	MOVQ     values_base+24(FP), SI
	MOVQ     values_len+32(FP), CX
	MOVQ     n+48(FP), AX
	VMOVUPS  (AX), Y2
	VMOVUPS  32(AX), Y3
	VMOVUPS  64(AX), Y4
	VMOVUPS  96(AX), Y5
	VMOVUPS  128(AX), Y6
	VMOVUPS  160(AX), Y7
	VPCMPEQD Y8, Y8, Y8
	VPSRLD   $17, Y8, Y8 // 0x7fff
	XORL     BX, BX
	CMPB     float16+56(FP), $0
	JNE      half
	CMPB     bfloat16+57(FP), $0
	JNE      brain

single:
	PERIOD(FLOAT32)
	JMP single

half:
	PERIOD(FLOAT16)
	JMP half

brain:
	PERIOD(BFLOAT16)
	JMP brain

done:
	VZEROUPPER
	RET
