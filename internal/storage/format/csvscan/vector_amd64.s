#include "go_asm.h"
#include "textflag.h"

// SPREAD broadcasts a 4-byte constant. x and y are the XMM and YMM names of the destination register.
#define SPREAD(bytes, x, y) \
	MOVL         $bytes, AX \
	VMOVD        AX, x      \
	VPBROADCASTD x, y

// MARK compares the 64 bytes in Y0 and Y1 with character, and stores the bit mask of matches in the
// given field of the struct at DI.
#define MARK(character, field) \
	VPCMPEQB  Y0, character, Y2 \
	VPCMPEQB  Y1, character, Y3 \
	VPMOVMSKB Y2, AX            \
	VPMOVMSKB Y3, BX            \
	MOVL      AX, field(DI)     \
	MOVL      BX, (field+4)(DI)

// func findVector(m []marks, text *byte, separator byte)
TEXT ·findVector(SB), NOSPLIT, $0-33
	MOVQ         m_base+0(FP), DI
	MOVQ         m_len+8(FP), CX
	MOVQ         text+24(FP), SI
	VPBROADCASTB separator+32(FP), Y4
	SPREAD(0x22222222, X5, Y5)
	SPREAD(0x0a0a0a0a, X6, Y6)
	SPREAD(0x0d0d0d0d, X7, Y7)
	SPREAD(0x5c5c5c5c, X8, Y8)

block:
	PREFETCHT0 2048(SI)
	VMOVDQU    (SI), Y0
	VMOVDQU    32(SI), Y1
	MARK(Y4, marks_separator)
	MARK(Y5, marks_quote)
	MARK(Y6, marks_newline)
	MARK(Y7, marks_cr)
	MARK(Y8, marks_backslash)
	ADDQ       $const_width, SI
	ADDQ       $marks__size, DI
	DECQ       CX
	JNZ        block
	VZEROUPPER
	RET

// The 32 bytes at offset n are a mask for the last n bytes of a register.
DATA  tail<>+32(SB)/8, $-1
DATA  tail<>+40(SB)/8, $-1
DATA  tail<>+48(SB)/8, $-1
DATA  tail<>+56(SB)/8, $-1
GLOBL tail<>(SB), RODATA|NOPTR, $64

// In the remaining functions, DI points to the results, SI to the text, and R8 to the next field's start
// offset. R9 holds the stride, and R10 the number of results so far.

// FIELD sets AX and BX to the start and end offsets of the next field, excluding enclosing quotes and
// the \r of a CRLF. If the field is empty, it jumps to done, so that the Go caller handles it.
#define FIELD \
	MOVL (R8), AX              \
	MOVL 4(R8), BX             \
	LEAQ (R8)(R9*4), R8        \
	DECQ BX                    \
	CMPQ AX, BX                \
	JEQ  done                  \
	CMPW -1(SI)(BX*1), $0x0a0d \
	JNE  2(PC)                 \
	DECQ BX                    \
	XORL CX, CX                \
	CMPB (SI)(AX*1), $0x22     \
	SETEQ CX                   \
	ADDQ CX, AX                \
	SUBQ CX, BX

// SIGN advances AX past a leading minus sign. It sets R12 to 1 if there was one, and to 0 otherwise.
#define SIGN \
	XORL  R12, R12          \
	CMPB  (SI)(AX*1), $0x2d \
	SETEQ R12               \
	ADDQ  R12, AX

// WHOLE jumps to done unless the n-digit integer part at AX has 1 to 15 digits and no leading zero.
#define WHOLE(n) \
	LEAQ    -1(n), R13     \
	CMPQ    R13, $15       \
	JAE     done           \
	MOVBLZX (SI)(AX*1), AX \
	SHLL    $4, AX         \
	LEAL    -0x301(AX)(R13*1), AX \
	CMPL    AX, $15        \
	JB      done

// DIGITS loads the constants for parsing digits: ASCII '0', an addend that sets the sign bit of every
// non-digit, and the multipliers that combine groups of 2, 4 and 8 digits.
#define DIGITS \
	LEAQ tail<>(SB), R11       \
	SPREAD(0x30303030, X4, Y4) \
	SPREAD(0x76767676, X5, Y5) \
	SPREAD(0x010a010a, X6, Y6) \
	SPREAD(0x00010064, X7, Y7) \
	SPREAD(0x00012710, X8, Y8)

// func intsVector(values []uint64, text *byte, starts *uint32, stride int) int
TEXT ·intsVector(SB), NOSPLIT, $0-56
	MOVQ values_base+0(FP), DI
	MOVQ text+24(FP), SI
	MOVQ starts+32(FP), R8
	MOVQ stride+40(FP), R9
	XORL R10, R10
	DIGITS

next:
	FIELD
	SIGN
	MOVQ       BX, CX
	SUBQ       AX, CX
	WHOLE(CX)
	VPXOR      -16(SI)(BX*1), X4, X0
	VPAND      16(R11)(CX*1), X0, X0
	VPADDUSB   X5, X0, X1
	VPMOVMSKB  X1, AX
	TESTL      AX, AX
	JNZ        done
	VPMADDUBSW X6, X0, X0
	VPMADDWD   X7, X0, X0
	VPACKUSDW  X0, X0, X0
	VPMADDWD   X8, X0, X0
	VMOVD      X0, AX
	VPEXTRD    $1, X0, BX
	IMULQ      $100000000, AX
	ADDQ       BX, AX
	NEGQ       R12
	XORQ       R12, AX
	SUBQ       R12, AX
	MOVQ       AX, (DI)(R10*8)
	INCQ       R10
	CMPQ       R10, values_len+8(FP)
	JLT        next

done:
	MOVQ R10, ret+48(FP)
	VZEROUPPER
	RET

// func floatsVector(values []uint64, text *byte, starts *uint32, stride int, mark byte) int
TEXT ·floatsVector(SB), NOSPLIT, $0-64
	MOVQ values_base+0(FP), DI
	MOVQ text+24(FP), SI
	MOVQ starts+32(FP), R8
	MOVQ stride+40(FP), R9
	XORL R10, R10
	DIGITS

next:
	FIELD
	SIGN

	// R14 is the index into powers. Only exponents with a sign and two digits are recognized.
	MOVL    $const_maxPower, R14
	MOVL    -4(SI)(BX*1), CX
	SUBL    $0x30302b45, CX  // E+00
	TESTL   $0xf0f0fddf, CX
	JNZ     mantissa
	LEAL    0x06060000(CX), DX
	TESTL   $0xf0f00000, DX
	JNZ     done
	MOVL    CX, DX
	SHRL    $16, DX
	IMULL   $0x0a01, DX
	SHRL    $8, DX
	MOVBLZX DX, DX
	ADDQ    DX, R14
	SHRL    $8, CX
	ANDL    $2, CX           // 2 if the exponent is negative, otherwise 0
	IMULL   CX, DX
	SUBQ    DX, R14
	SUBQ    $4, BX

mantissa:
	// Set CX to the total number of digits, and DX to the number of digits before the decimal mark.
	MOVQ      BX, CX
	SUBQ      AX, CX
	CMPQ      CX, $25
	JAE       done
	VPXOR     (SI)(AX*1), Y4, Y0
	VPADDUSB  Y5, Y0, Y0
	VPMOVMSKB Y0, R13
	VMOVDQU   -32(SI)(BX*1), Y0
	MOVQ      CX, DX
	BZHIL     CX, R13, R13
	JZ        join
	TZCNTL    R13, DX
	BLSRL     R13, R13
	JNZ       done
	LEAQ      (AX)(DX*1), R13
	MOVBLZX   (SI)(R13*1), R13
	CMPB      R13, mark+48(FP)
	JNE       done
	DECQ      CX
	MOVQ      CX, R13
	SUBQ      DX, R13
	JZ        done
	SUBQ      R13, R14
	VMOVDQU   (R11)(R13*1), Y2
	VMOVDQU   -33(SI)(BX*1), Y1
	VPBLENDVB Y2, Y0, Y1, Y0   // remove the decimal mark by shifting the digits before it

join:
	WHOLE(DX)
	VPXOR        Y4, Y0, Y0
	VPAND        (R11)(CX*1), Y0, Y0
	VPMADDUBSW   Y6, Y0, Y0
	VPMADDWD     Y7, Y0, Y0
	VEXTRACTI128 $1, Y0, X1
	VPACKUSDW    X1, X0, X0
	VPMADDWD     X8, X0, X0
	VPEXTRD      $1, X0, AX
	VPEXTRD      $2, X0, BX
	VPEXTRD      $3, X0, CX
	CMPL         AX, $1000     // more than 19 digits
	JAE          done
	IMULQ        $100000000, AX
	ADDQ         BX, AX
	IMULQ        $100000000, AX
	ADDQ         CX, AX
	JZ           store

	// The following is an inlined version of the Go function Scale.
	CMPQ  R14, $(2*const_maxPower)
	JA    done
	SHLQ  $4, R14
	LEAQ  ·powers(SB), R13
	BSRQ  AX, BX
	MOVL  BX, CX
	NOTL  CX
	SHLXQ CX, AX, AX
	MULQ  power_mantissa(R13)(R14*1)
	ADDQ  power_exponent(R13)(R14*1), BX
	MOVQ  DX, CX
	SHRQ  $63, CX
	LEAQ  (10+52+1023-63-1)(BX)(CX*1), BX
	SHRXQ CX, DX, AX           // normalize to 63 significant bits
	ADDQ  $512, AX
	LEAL  1(AX), DX
	TESTL $1022, DX
	JZ    done
	SHRQ  $10, AX
	SHLQ  $52, BX
	ADDQ  BX, AX

store:
	SHLQ $63, R12
	ORQ  R12, AX
	MOVQ AX, (DI)(R10*8)
	INCQ R10
	CMPQ R10, values_len+8(FP)
	JLT  next

done:
	MOVQ R10, ret+56(FP)
	VZEROUPPER
	RET

// func textsVector(ends []int32, text *byte, starts *uint32, stride int, data []byte) int
TEXT ·textsVector(SB), NOSPLIT, $0-80
	MOVQ ends_base+0(FP), DI
	MOVQ text+24(FP), SI
	MOVQ starts+32(FP), R8
	MOVQ stride+40(FP), R9
	MOVQ data_base+48(FP), R11
	MOVQ data_len+56(FP), R12
	XORL R10, R10
	SPREAD(0x22222222, X4, Y4)

next:
	FIELD
	SUBQ AX, BX                // remaining bytes in the field
	JLE  done
	LEAQ 64(R12)(BX*1), CX
	CMPQ CX, data_cap+64(FP)
	JGT  done

copy:
	VMOVDQU   (SI)(AX*1), Y0
	VMOVDQU   32(SI)(AX*1), Y1
	VMOVDQU   Y0, (R11)(R12*1)
	VMOVDQU   Y1, 32(R11)(R12*1)
	VPCMPEQB  Y4, Y0, Y0
	VPCMPEQB  Y4, Y1, Y1
	VPMOVMSKB Y0, CX
	VPMOVMSKB Y1, DX
	SHLQ      $32, DX
	ORQ       DX, CX
	XORL      DX, DX
	TZCNTQ    CX, CX
	SETCC     DX               // 1 if a quote was found; keep it, and skip the second quote of the pair
	CMPQ      CX, BX
	JGE       end
	ADDQ      DX, CX
	ADDQ      CX, R12
	ADDQ      DX, CX
	ADDQ      CX, AX
	SUBQ      CX, BX
	JMP       copy

end:
	ADDQ BX, R12
	MOVL R12, (DI)(R10*4)
	INCQ R10
	CMPQ R10, ends_len+8(FP)
	JLT  next

done:
	MOVQ R10, ret+72(FP)
	VZEROUPPER
	RET
